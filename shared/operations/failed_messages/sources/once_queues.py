"""Names the Service Bus entities that `once` functions read, and reads a queue's message as its function would."""

import inspect
import json
import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

from azure.functions.queue import QueueMessage
from azure.functions.servicebus import ServiceBusMessage

from ....app import SettingsError
from ....app.declarations.setting_names import resolve
from ....app.once import messages
from ....app.once.messages import ADDRESSES, Fingerprints
from ....host_rules.host_json import read_host_settings
from ....idempotency import DeduplicationKey, Delivery, Rejection
from ...commands import Part
from ...environment.services import Services
from ...environment.sources import Kind, Source, once_sources
from ...times import EARLIEST, LATEST
from ..model import OpenMessage

NOT_BASE64 = "It is not base64, which the host expects, so the function was not called."
_ENCODE = (
    'If all producers send plain text, set messageEncoding to "none" in host.json, and deploy. '
    "Otherwise resubmit it with a body, which is then encoded."
)
_NOT_UTF8 = "It is not UTF-8, which the host expects, so it would fail again."
_CONVERT = "Have the producer send UTF-8, and resubmit the message with its body in that encoding."
_TEXT_FIELDS = {
    name.replace("_", ""): name
    for name in (
        *("message_id", "correlation_id", "session_id", "partition_key", "content_type"),
        *("subject", "label", "to", "reply_to", "reply_to_session_id"),
    )
}
_OBJECT_FIELDS = {"applicationproperties": "application_properties", "userproperties": "user_properties"}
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


def all_names(services: Services) -> set[str]:
    """Return the `other_names` of all entities."""
    return {name for source in by_name(services).values() for name in other_names(services, source)}


@dataclass(frozen=True, slots=True)
class Reading:
    """What `identity` and `fingerprint` make of a message on this machine. A value is None if its function fails."""

    key: str | None = None
    fingerprints: Fingerprints | None = None
    problem: str = ""
    """The description with which the message would be parked, unless the code or a service is at fault."""


def read(services: Services, source: Source, delivery: Delivery, **metadata: Any) -> Reading:
    """Compute the key's digest and the fingerprints. Those of a helper are unknown, because its argument is."""
    function = services.once_functions[source.owner]
    if not function.trigger:
        return Reading()

    message = _triggered(source, delivery, metadata)
    key = None
    try:
        key = messages.key_of(function.declaration, message).digest
        return Reading(key, messages.fingerprints_of(function.declaration, message))
    except Rejection as rejection:
        error = rejection.__cause__
        is_fault_of_code = isinstance(error, Exception) and (
            messages.is_basic_fault(error) or messages.is_other_fault(error, function.trigger["type"], message)
        )
        return Reading(key, problem="" if is_fault_of_code else rejection.description)


def key_of(services: Services, source: Source, delivery: Delivery, **metadata: Any) -> DeduplicationKey | None:
    """Return None if `identity` fails, or if it receives something other than the trigger's message."""
    function = services.once_functions[source.owner]
    if function.trigger:
        with suppress(Rejection):
            return messages.key_of(function.declaration, _triggered(source, delivery, metadata))
    return None


def lasting_key(services: Services, source: Source, body: bytes) -> DeduplicationKey | None:
    """Return the key that every message with this body has in a Storage queue, whatever its id and time."""
    early, late = (
        key_of(services, source, Delivery(source="", message_id=None, body=body, enqueued_at=time))
        for time in (EARLIEST, LATEST)
    )
    return early if early == late else None


def part_with_id(services: Services, source: Source, message: Delivery) -> Part:
    """Return what an operator must edit to give a message another key."""
    keys = {key_of(services, source, replace(message, message_id=str(uuid4()))) for _ in range(2)}
    return Part.MESSAGE_ID if len(keys) > 1 else Part.BODY


def uses_base64(services: Services, source: Source) -> bool:
    """Whether the host expects base64 in Storage queues."""
    folders = Path(inspect.getfile(services.once_functions[source.owner].wrapper)).parents
    folder = next((each for each in folders if (each / "host.json").exists()), None)
    host = read_host_settings(services.target.settings, folder) or {}
    return host.get("extensions:queues:messageencoding", "").lower() != "none"


def why_unbound(source: Source, message: OpenMessage, new_body: bytes | None = None) -> tuple[str, str] | None:
    """Return the cause and its remedy, if the host cannot pass a Storage queue's message to its function."""
    if new_body is None and message.failed.description == NOT_BASE64:
        return NOT_BASE64, _ENCODE

    if source.kind is Kind.STORAGE_QUEUE and not source.is_binary:
        try:
            (message.delivery.body if new_body is None else new_body).decode()
        except UnicodeDecodeError:
            return _NOT_UTF8, _CONVERT
    return None


def without_replaced_fields(source: Source, parked: Delivery) -> Delivery:
    """Remove a session id or partition key that the host may have taken from the body, and not from the broker."""
    replaced = _replaced_fields(source, parked.body)
    if parked.session_id == replaced.get("session_id"):
        parked = replace(parked, session_id=None)
    if parked.partition_key == replaced.get("partition_key"):
        parked = replace(parked, partition_key=None)
    return parked


def addresses_of(delivery: Delivery) -> dict[str, Any]:
    """Return the message's addresses, keyed by their `ServiceBusMessage` attribute names."""
    return {ADDRESSES[name]: value for name, value in delivery.system_properties.items() if name in ADDRESSES}


def _triggered(source: Source, delivery: Delivery, metadata: dict[str, Any]) -> object:
    """Return the message that the host would pass. A Storage queue gives each message a new id."""
    if source.kind is Kind.STORAGE_QUEUE:
        time = delivery.enqueued_at
        return QueueMessage(id=str(uuid4()), body=delivery.body, dequeue_count=1, insertion_time=time)  # type: ignore[no-untyped-call]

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
    return ServiceBusMessage(**fields | metadata | _replaced_fields(source, delivery.body))


def _replaced_fields(source: Source, body: bytes) -> dict[str, Any]:
    """Under a text trigger, the host replaces a message's fields with the body's members, such as `messageId`."""
    if source.is_binary:
        return {}
    try:
        members = json.loads(body.decode(errors="replace")).items()
    except (ValueError, RecursionError, AttributeError):
        return {}

    replaced: dict[str, Any] = {}
    for name, value in members:
        if isinstance(value, str | int | float) and (field := _TEXT_FIELDS.get(name.lower())):
            replaced[field] = _as_text(value)
        elif isinstance(value, dict) and (field := _OBJECT_FIELDS.get(name.lower())):
            replaced[field] = value
    return replaced


def _as_text(member: str | float) -> str:
    """The host parses a string that holds a time, and prints it in .NET's invariant format."""
    if isinstance(member, str) and _TIME.fullmatch(member):
        with suppress(ValueError, OverflowError):
            time = datetime.fromisoformat(member)
            return (time.astimezone(UTC) if time.tzinfo else time).strftime("%m/%d/%Y %H:%M:%S")
    return str(member)
