"""Notices a key that rests on metadata which the host has taken from the message's body.

Unless a trigger is binary, each field of a JSON body replaces the broker's metadata of that name, in any letter case.
Two messages whose bodies say `"id": "ann"` then have the same `id`, and the second would be skipped as a copy.

The broker's value is lost, so the key cannot be corrected. To find out whether it depends on a replaced value,
`identity` is called again, with a copy of the message in which only that value differs.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from datetime import datetime
from functools import cache
from string import ascii_lowercase, ascii_uppercase, digits
from typing import Any

import azure.functions as func

from ...idempotency import DeduplicationKey, Rejection
from ...idempotency.diagnostics.mistakes import LikelyMistake

_RESTS_ON_BODY = (
    "identity= reads the message's {name}, which the host has replaced with the JSON body's field of that name. "
    'Separate messages with one value there would share a key. Add data_type="binary" to the trigger, which can '
    "change the keys of earlier messages. Only if that field is unique to each message, read it from the body "
    "instead, which keeps them (docs/once.md#metadata-that-a-body-replaces)."
)
_METADATA: Mapping[type, Mapping[str, tuple[str, ...]]] = {
    func.QueueMessage: {
        "Id": ("id",),
        "DequeueCount": ("dequeue_count",),
        "ExpirationTime": ("expiration_time",),
        "InsertionTime": ("insertion_time",),
        "NextVisibleTime": ("time_next_visible",),
        "PopReceipt": ("pop_receipt",),
    },
    func.ServiceBusMessage: {
        "MessageId": ("message_id",),
        "ApplicationProperties": ("application_properties",),
        "ContentType": ("content_type",),
        "CorrelationId": ("correlation_id",),
        "DeadLetterSource": ("dead_letter_source",),
        "DeliveryCount": ("delivery_count",),
        "EnqueuedTime": (),
        "EnqueuedTimeUtc": ("enqueued_time_utc",),
        "ExpiresAt": (),
        "ExpiresAtUtc": ("expires_at_utc", "expiration_time"),
        "Label": ("label",),
        "LockToken": ("lock_token",),
        "PartitionKey": ("partition_key",),
        "ReplyTo": ("reply_to",),
        "ReplyToSessionId": ("reply_to_session_id",),
        "SequenceNumber": ("sequence_number",),
        "SessionId": ("session_id",),
        "Subject": ("subject",),
        "To": ("to",),
        "TransactionPartitionKey": ("transaction_partition_key",),
        "UserProperties": ("user_properties",),
    },
    func.EventHubEvent: {
        "SequenceNumber": ("sequence_number",),
        "EnqueuedTimeUtc": ("enqueued_time",),
        "Offset": ("offset",),
        "OffsetString": (),
        "PartitionContext": (),
        "PartitionKey": ("partition_key",),
        "Properties": (),
        "SystemProperties": ("iothub_metadata",),
        "TriggerPartitionContext": (),
    },
}
"""The host's names for the broker's metadata, each with the attributes that show it. `metadata` shows all of them."""
_ALPHABETS = (digits, ascii_lowercase[:6], ascii_lowercase[6:], ascii_uppercase[:6], ascii_uppercase[6:])
_NEXT_CHARACTER = str.maketrans("".join(_ALPHABETS), "".join(letters[1:] + letters[0] for letters in _ALPHABETS))
"""Changes every letter and digit, but a number or a UUID remains one."""


def mistake_in(
    key: DeduplicationKey, message: object, key_of: Callable[[object], DeduplicationKey]
) -> LikelyMistake | None:
    """Return the error if `key` depends on replaced metadata. The message must come from a trigger that replaces it."""
    for name, attributes in _replaced_in(message):
        with suppress(Rejection):  # An `identity` that fails for another value has used that value too.
            if key_of(_with_other(message, name, attributes)) == key:
                continue
        is_random = key_of(message) != key  # No other message gets such a key.
        return None if is_random else LikelyMistake(_RESTS_ON_BODY.format(name=name))
    return None


def _replaced_in(message: Any) -> Iterator[tuple[str, tuple[str, ...]]]:
    for kind, metadata in _METADATA.items():
        if isinstance(message, kind):
            fields = fields_of(message.get_body())  # type: ignore[attr-defined]
            yield from ((name, attributes) for name, attributes in metadata.items() if name.lower() in fields)


def fields_of(body: bytes) -> set[str]:
    """Return the names of a JSON object's fields in lower case. The host ignores those with null or an array."""
    with suppress(ValueError, RecursionError):
        if isinstance(fields := json.loads(body.decode()), dict):
            return {name.lower() for name, value in fields.items() if not isinstance(value, list | None)}
    return set()


def _with_other(message: Any, name: str, attributes: tuple[str, ...]) -> object:
    """Copy the message, with another value wherever it shows this metadata."""
    changes = {attribute: _other(getattr(message, attribute, None)) for attribute in attributes}
    if metadata := getattr(message, "metadata", None):
        changes["metadata"] = {**metadata, name: _other(metadata.get(name))}

    other = copy(message)
    other.__class__ = _writable(message.__class__, tuple(changes))
    vars(other).update(changes)
    return other


@cache
def _writable(kind: type, attributes: tuple[str, ...]) -> type:
    """Return a subclass in which these read-only properties are ordinary attributes."""
    return type(kind.__name__, (kind,), dict.fromkeys(attributes))


def _other(value: object) -> object:
    """Return a value of the same form that differs in every part, because `identity` may use only a part."""
    match value:
        case str():
            changed = value.translate(_NEXT_CHARACTER)
            return changed if changed != value else f"1{value}1"
        case int() | float():
            return value + 1
        case datetime():
            return datetime(2001, 2, 3, 4, 5, 6, 7, tzinfo=value.tzinfo)
        case dict():
            return _OtherProperties({name: _other(member) for name, member in value.items()})
    return "1"


class _OtherProperties(dict[str, object]):
    """Has every property, because the broker's properties may have had one that the body's field lacks."""

    def get(self, name: str, default: object = None) -> object:
        return super().get(name, _other(default))
