"""Applies an operator's edits to a failed message before it is resubmitted."""

import difflib
import hashlib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ....app import Declared
from ....idempotency import Delivery, Property
from ....transports.event_formats.cloud_events import deliveries_in, in_binary
from ....transports.event_formats.event_format import PREFIXES
from ....transports.resubmission import LEGACY
from ...commands import Edits, NamedProperty, Options, Part
from ...errors import InvalidRequest
from ...next_steps import OTHERS_GET_IT
from ..identification import any_handler, deliveries_of, reads_of, trusts_original_id, with_handlers

_MAX_DIFF_LINES = 5_000
"""The maximum number of lines to compare from each message body, because computing a diff takes quadratic time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Edit:
    """The changes to make to a message. An edit that changes nothing is falsy."""

    body: bytes | None = field(default=None, repr=False)
    new_id: str | None = None
    """A new message id, for a message that has none or that reused the id of another."""
    partition_key: str | None = None
    """A new partition key. It also replaces any session id, because Service Bus requires the two to be equal."""
    properties: Mapping[str, Property] = field(default_factory=dict, repr=False)
    """Application properties to add or overwrite. The message's other properties are kept."""
    remove_properties: tuple[str, ...] = ()
    subject: str | None = None
    """A new subject. For a parked event, which has no envelope to edit, this is the event's type."""

    def __bool__(self) -> bool:
        return self != Edit()

    @property
    def is_for_one_message(self) -> bool:
        return self.body is not None or self.new_id is not None

    def parameters(self) -> dict[str, Any]:
        """Describe the edit for the audit trail, without the body and the property values."""
        parameters = {
            "body_sha256": self.body is not None and hashlib.sha256(self.body).hexdigest(),
            "new_id": self.new_id,
            "partition_key": self.partition_key,
            "subject": self.subject,
            "set_properties": sorted(self.properties),
            "remove_properties": self.remove_properties,
        }
        return {name: value for name, value in parameters.items() if value}

    def apply_content(self, message: Delivery) -> Delivery:
        """Return the message with every edit except `new_id`."""
        if not self:
            return message
        kept = {name: value for name, value in message.properties.items() if name not in self.remove_properties}
        message = replace(message, properties={**kept, **self.properties}, legacy=())
        if self.body is not None:
            message = replace(message, body=self.body, rejection=None)
        if (subject := self.subject) is not None:
            meaning = message.meaning and (subject, *message.meaning[1:])
            message = replace(message, subject=subject or None, meaning=meaning)
        if (key := self.partition_key) is not None:
            message = replace(message, partition_key=key or None, session_id=message.session_id and key)
        return message

    def apply(self, declared: Declared, message: Delivery) -> Delivery:
        """Return the edited message. Raises `InvalidRequest` if `new_id` is set but the consumer would ignore it."""
        message = self.apply_content(message)
        if self.new_id is None:
            return message
        if Part.MESSAGE_ID not in (edits := identity_edits(declared, message)):
            name = declared.consumer.name
            problem = f"A new id has no effect: {name} does not identify this message by its message id."
            resending = f"Ask the producer to send it again. {OTHERS_GET_IT}"
            advice = "Edit what its identity reads." if edits else resending
            raise InvalidRequest(problem, Options(edits=edits).arguments, advice=advice)
        if not message.meaning and (events := deliveries_in(message, len(message.body))) and events[0].meaning:
            return in_binary(replace(events[0], message_id=self.new_id))
        # Remove the `originalMessageId` property if the consumer would deduplicate by it instead of by the new id.
        if trusts_original_id(declared):
            kept = {name: value for name, value in message.properties.items() if name not in LEGACY.values()}
            message = replace(message, properties=kept)
        return replace(message, message_id=self.new_id, position_enqueued_at=None)


def identity_edits(declared: Declared, message: Delivery) -> Edits:
    """Return the edits that would change this message's deduplication key."""
    consumer = declared.consumer
    if consumer.latest_state:
        return (Part.MESSAGE_ID,)

    _, handler = next(with_handlers(declared, message), (message, any_handler(consumer)))
    return edits_for(declared, message, handler.identity)


def edits_for(declared: Declared, message: Delivery, function: Callable[[Delivery], object]) -> Edits:
    """Return the edits that change a message's identity, partition or type.

    `function` is the consumer's function that reads that value.
    """
    deliveries = deliveries_of(declared, message)
    reads = reads_of(function, deliveries[0] if deliveries else message)
    in_envelope = [each.body for each in deliveries] != [message.body]
    edits: list[Part | NamedProperty] = []
    if "body" in reads.fields or (in_envelope and reads.fields & {"message_id", "meaning", "subject", "attributes"}):
        edits.append(Part.BODY)
    if "message_id" in reads.fields and not in_envelope:
        edits.append(Part.MESSAGE_ID)
    if "subject" in reads.fields and not in_envelope:
        if deliveries[0].meaning and not message.meaning:  # An event in binary mode has its type in a property.
            names = {f"{prefix}type".casefold() for prefix in PREFIXES}
            reads.properties.update(name for name in message.properties if name.casefold() in names)
        else:
            edits.append(Part.SUBJECT)
    if reads.fields & {"partition_key", "session_id"}:
        edits.append(Part.PARTITION_KEY)
    return *edits, *map(NamedProperty, sorted(reads.properties))


def diff(original: Delivery, edited: Delivery) -> list[str]:
    """Return a unified diff of two messages' ids, keys, subjects, properties and bodies.

    The diff contains raw message content, so the caller must escape it before displaying it.
    """
    return list(difflib.unified_diff(_lines(original), _lines(edited), "original", "edited", lineterm="", n=1))


def _lines(message: Delivery) -> list[str]:
    head = {"message id": message.message_id, "partition key": message.partition_key, "session id": message.session_id}
    head["subject"] = message.subject
    body = message.body.decode(errors="backslashreplace").splitlines()
    if len(body) == 1:  # split compact JSON into one field per line, without parsing and reformatting it
        body = re.split(r'(?<=,)\s*(?=["{])', body[0])
    if len(body) > _MAX_DIFF_LINES:
        rest = hashlib.sha256("\n".join(body[_MAX_DIFF_LINES:]).encode()).hexdigest()
        body[_MAX_DIFF_LINES:] = [f"(more lines, SHA-256 {rest})"]
    return [
        *(f"{name}: {value}" for name, value in head.items() if value is not None),
        *(f"property {name}: {value!r}" for name, value in sorted(message.properties.items())),
        *body,
    ]
