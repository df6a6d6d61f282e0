"""Files of Event Hubs Capture: events as Avro, with everything but their partition, which only the path tells.

Sources: Microsoft Learn, "Capture events through Azure Event Hubs" (schema and path); the names in `SystemProperties`
are those under which AMQP clients see them.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from types import MappingProxyType, NoneType
from typing import Any, BinaryIO, Self

from ...idempotency import Delivery
from ...transports.event_batch import arrivals_of
from ...transports.event_hubs import StreamConsumer
from ...transports.parking import Position
from .avro import records_in
from .records import Record

SUFFIX = ".avro"
_PATH = re.compile(r"(?:^|/)([^/]+)/(\d+)/(\d{4})/(\d\d)/(\d\d)/(\d\d)/(\d\d)/(\d\d)\.avro$", re.IGNORECASE)
"""…/{EventHub}/{PartitionId}/{Year}/{Month}/{Day}/{Hour}/{Minute}/{Second}.avro: the form that Azure proposes."""
_ENQUEUED = "%m/%d/%Y %I:%M:%S %p"
"""`12/2/2021 2:58:24 PM`, in UTC."""
_FIELDS: Mapping[str, tuple[type, ...]] = {
    "SequenceNumber": (int,),
    "EnqueuedTimeUtc": (object,),
    "SystemProperties": (dict, NoneType),
    "Properties": (dict, NoneType),
    "Body": (bytes, NoneType),
}


@dataclass(frozen=True, slots=True)
class Window:
    """What a path tells of the events in its file."""

    hub: str
    """The event hub's name."""
    partition: str
    """The partition's id."""
    began_at: datetime
    """No event in it was accepted much earlier."""

    @classmethod
    def of(cls, name: str) -> Self | None:
        """None for a path of another form."""
        found = _PATH.search(name)
        if not found:
            return None
        hub, partition, *moment = found.groups()
        try:
            return cls(hub, partition, datetime(*map(int, moment), tzinfo=UTC))  # type: ignore[misc,arg-type]
        except ValueError:
            return None


@dataclass(frozen=True, slots=True)
class CaptureReader:
    """Reads events as the consumer's trigger would hand them over."""

    subscribed: StreamConsumer[Any]
    """Whose hub was captured."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:
        """As `Read`."""
        window = Window.of(name)
        for number, event in records_in(file, _FIELDS):
            yield self._record(number, event, window)

    def _record(self, number: int, event: Mapping[str, Any], window: Window | None) -> Record:
        if wrong := [name for name, types in _FIELDS.items() if not isinstance(event[name], types)]:
            return Record(number, unreadable=f"{wrong[0]} does not have the type that Event Hubs Capture writes.")
        if window is None and self.subscribed.keyless:
            cause = "A keyless consumer needs the partition. Keep the path {EventHub}/{PartitionId}/{Year}/..."
            return Record(number, unreadable=cause)
        hub, partition = self.subscribed.hub, window.partition if window else ""
        position = Position(hub=hub, partition=partition, sequence_number=event["SequenceNumber"])
        arrivals = arrivals_of(
            _delivery(event, hub),
            position,
            keyless=self.subscribed.keyless,
            max_body_bytes=self.subscribed.consumer.max_body_bytes,
        )
        deliveries = tuple(arrival.delivery for arrival in arrivals)
        return Record(number, deliveries, captured_at=window.began_at if window else None)


def _delivery(event: Mapping[str, Any], hub: str) -> Delivery:
    """The event as a plain message: what the Functions host would say of it."""
    system = event["SystemProperties"] or {}
    return Delivery(
        source=hub,
        message_id=_text(system.get("message-id")),
        body=event["Body"] or b"",
        attempt=2,  # it was delivered before, or should have been: so its marker is looked for first
        properties=MappingProxyType(event["Properties"] or {}),
        system_properties=MappingProxyType(system),
        content_type=_text(system.get("content-type")),
        subject=_text(system.get("subject")),
        partition_key=_text(system.get("x-opt-partition-key")),
        correlation_id=_text(system.get("correlation-id")),
        enqueued_at=_enqueued_at(event["EnqueuedTimeUtc"]),
    )


def _enqueued_at(text: object) -> datetime | None:
    """None where it is written in yet another way."""
    for read in (lambda text: datetime.strptime(text, _ENQUEUED), datetime.fromisoformat):
        try:
            moment = read(str(text))
        except ValueError:
            continue
        return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    return None


def _text(value: object) -> str | None:
    """As the host gives it: always text, whatever its AMQP type."""
    match value:
        case bytes():
            return value.decode(errors="replace") or None
        case None | "":
            return None
    return str(value)
