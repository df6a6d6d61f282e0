"""Names the Service Bus entities that `once` functions read, and computes the keys of their messages."""

import json
import re
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from azure.functions import QueueMessage
from azure.functions.servicebus import ServiceBusMessage

from ....app import SettingsError
from ....app.configuration.names import resolve
from ....app.once import messages
from ....app.once.messages import ADDRESSES
from ....app.once.protected import Protected
from ....app.once.resubmitted import COPY_OF
from ....app.once.triggers import is_binary
from ....idempotency import DeduplicationKey, Delivery, Fingerprint, Rejection
from ...environment.services import Services
from ...environment.sources import Kind, Source, once_sources

_TEXT_FIELDS = {
    name.replace("_", ""): name
    for name in (
        *("message_id", "correlation_id", "session_id", "partition_key", "content_type"),
        *("subject", "label", "to", "reply_to", "reply_to_session_id"),
    )
}
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,7})?(Z|[+-]\d\d:?\d\d)?")


def by_name(services: Services) -> dict[str, Source]:
    """An entity has the name of its `once` function, or its own path if that function serves several."""
    sources = [each for each in once_sources(services) if each.kind is Kind.SERVICE_BUS]
    distinct = {(each.path.lower(), each.connection): each for each in sources}.values()
    owners, found = Counter(each.owner for each in distinct), dict[str, Source]()
    for each in distinct:
        name = each.owner if owners[each.owner] == 1 else each.path
        is_taken = name in found or name in services.consumers or (name != each.owner and name in owners)
        found[f"{each.function}/{each.path}" if is_taken else name] = each
    return found


def other_names(services: Services, source: Source) -> set[str]:
    """Return the names by which an operator may also refer to the entity."""
    names = {source.owner, source.function, source.path}
    with suppress(SettingsError):
        names.add(resolve(source.path, services.target.settings))
    return names


def key_of(services: Services, source: Source, delivery: Delivery, **metadata: Any) -> DeduplicationKey | None:
    """Return None if `identity` fails, or if it receives something other than the trigger's message."""
    function = services.once_functions[source.owner]
    if message := _argument_of(function, source, delivery, metadata):
        with suppress(Rejection):
            return messages.key_of(function.declaration, message)
    return None


def _argument_of(function: Protected, source: Source, delivery: Delivery, metadata: dict[str, Any]) -> object:
    """Return the trigger's message, or None for a helper, whose argument is unknown."""
    if not function.trigger:
        return None
    replaced = {} if source.is_binary else _fields_in(delivery.body)
    return _service_bus_message(delivery, **metadata | replaced)


@dataclass(frozen=True, slots=True)
class Reading:
    """What `identity` and `fingerprint` make of a message on this machine. Each value is None if its function fails."""

    key: str | None
    fingerprint: Fingerprint | None


def read(services: Services, name: str, delivery: Delivery) -> Reading:
    """Compute the key's digest and the fingerprint that a function with a queue trigger would give a message."""
    function = services.once_functions[name]
    message: object
    if function.trigger["type"] == "queueTrigger":
        message = QueueMessage(id=delivery.message_id, body=delivery.body)
    else:
        message = _service_bus_message(delivery, **_replaced_fields(function.trigger, delivery.body))
    return _reading(function, message)


def read_from(services: Services, source: Source, delivery: Delivery, **metadata: Any) -> Reading:
    """Like `read`, but for the `once` function or helper that reads a Service Bus entity."""
    function = services.once_functions[source.owner]
    message = _argument_of(function, source, delivery, metadata)
    return _reading(function, message) if message else Reading(None, None)


def _reading(function: Protected, message: object) -> Reading:
    key = fingerprint = None
    with suppress(Rejection):
        key = messages.key_of(function.declaration, message).digest
        fingerprint, _ = messages.fingerprints_of(function.declaration, message)
    return Reading(key, fingerprint)


def accepts(services: Services, name: str, delivery: Delivery) -> bool:
    """Whether a function with a queue trigger can now compute the key and fingerprint of a message that it parked."""
    return read(services, name, delivery).fingerprint is not None


def linked_to(original_id: str, copy: Delivery) -> Delivery:
    """Add the property that shows `identity` and `fingerprint` the original's id in place of the copy's."""
    return replace(copy, properties={**copy.properties, COPY_OF: f"{copy.message_id} {original_id}"})


def without_replaced_fields(trigger: Mapping[str, Any], parked: Delivery) -> Delivery:
    """Remove a session id or partition key that the host may have taken from the body, and not from the broker."""
    replaced = _replaced_fields(trigger, parked.body)
    if parked.session_id == replaced.get("session_id"):
        parked = replace(parked, session_id=None)
    if parked.partition_key == replaced.get("partition_key"):
        parked = replace(parked, partition_key=None)
    return parked


def addresses_of(delivery: Delivery) -> dict[str, Any]:
    """Return the message's addresses, keyed by their `ServiceBusMessage` attribute names."""
    return {ADDRESSES[name]: value for name, value in delivery.system_properties.items() if name in ADDRESSES}


def _service_bus_message(delivery: Delivery, **metadata: Any) -> ServiceBusMessage:
    fields: dict[str, Any] = {
        "body": delivery.body,
        "message_id": delivery.message_id or "",
        "application_properties": dict(delivery.properties),
        "user_properties": dict(delivery.properties),
        "content_type": delivery.content_type,
        "correlation_id": delivery.correlation_id,
        "label": delivery.subject,
        "subject": delivery.subject,
        "partition_key": delivery.partition_key,
        "session_id": delivery.session_id,
        "enqueued_time_utc": delivery.enqueued_at,
    }
    return ServiceBusMessage(**fields | addresses_of(delivery) | metadata)


def _replaced_fields(trigger: Mapping[str, Any], body: bytes) -> dict[str, str]:
    return {} if is_binary(trigger) else _fields_in(body)


def _fields_in(body: bytes) -> dict[str, str]:
    """Under a text trigger, the host replaces a message's fields with the body's members, such as `messageId`."""
    try:
        members = json.loads(body.decode(errors="replace")).items()
    except (ValueError, RecursionError, AttributeError):
        return {}
    return {
        _TEXT_FIELDS[name.lower()]: _as_text(value)
        for name, value in members
        if name.lower() in _TEXT_FIELDS and isinstance(value, str | int | float)
    }


def _as_text(member: str | float) -> str:
    """The host parses a string that holds a time, and prints it in .NET's invariant format."""
    if isinstance(member, str) and _TIME.fullmatch(member):
        with suppress(ValueError, OverflowError):
            time = datetime.fromisoformat(member)
            return (time.astimezone(UTC) if time.tzinfo else time).strftime("%m/%d/%Y %H:%M:%S")
    return str(member)
