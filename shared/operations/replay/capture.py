"""Files of Event Hubs Capture: events as Avro, with everything but their partition, which only the path tells.

Sources: Microsoft Learn, "Capture events through Azure Event Hubs" (schema and path); the names in `SystemProperties`
are those under which AMQP clients see them.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, BinaryIO, Self

import fastavro

from ...idempotency import Delivery
from ...transports.event_batch import arrivals_of
from ...transports.event_hubs import StreamConsumer
from ...transports.parking import Position
from .records import Damaged, Record, Unreadable

SUFFIX = ".avro"
_PATH = re.compile(r"(?:^|/)([^/]+)/(\d+)/(\d{4})/(\d\d)/(\d\d)/(\d\d)/(\d\d)/(\d\d)\.avro$")
"""…/{EventHub}/{PartitionId}/{Year}/{Month}/{Day}/{Hour}/{Minute}/{Second}.avro: the form that Azure proposes."""
_ENQUEUED = "%m/%d/%Y %I:%M:%S %p"
"""`12/2/2021 2:58:24 PM`, in UTC."""
_FIELDS = frozenset({"SequenceNumber", "EnqueuedTimeUtc", "SystemProperties", "Properties", "Body"})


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
        """As `Read`. A window in which nothing came is a file without events, or without anything at all."""
        if not file.read(1):
            return
        file.seek(0)
        window = Window.of(name)
        try:
            for event in fastavro.reader(file):
                yield self._record(event, window)
        except (EOFError, ValueError) as error:
            raise Damaged("The file is cut off, or is no Avro file.") from error

    def _record(self, event: object, window: Window | None) -> Record:
        if not isinstance(event, dict) or not event.keys() >= _FIELDS:
            return Record((), Unreadable("The Avro record is no captured event."))
        if window is None and self.subscribed.keyless:
            return Record((), Unreadable("The path does not tell the partition, which is a part of the identity."))
        hub, partition = self.subscribed.hub, window.partition if window else ""
        position = Position(hub=hub, partition=partition, sequence_number=event["SequenceNumber"])
        arrivals = arrivals_of(
            _delivery(event, hub),
            position,
            keyless=self.subscribed.keyless,
            max_body_bytes=self.subscribed.consumer.max_body_bytes,
        )
        return Record(tuple(arrival.delivery for arrival in arrivals))


def _delivery(event: Mapping[str, Any], hub: str) -> Delivery:
    """The event as a plain message: what the Functions host would say of it."""
    system = event["SystemProperties"] or {}
    return Delivery(
        source=hub,
        message_id=_text(system.get("message-id")),
        body=event["Body"] or b"",
        attempt=2,  # it was delivered before, or should have been: so its marker is looked for first
        properties=MappingProxyType(event["Properties"] or {}),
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
