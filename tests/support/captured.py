"""Builds Avro files in the format that Event Hubs Capture writes."""

import io
from collections.abc import Sequence
from datetime import datetime, timedelta

import fastavro

from .event_batches import FIRST, HUB, Sent

_VALUES = ["long", "double", "string", "bytes"]
SCHEMA = {
    "type": "record",
    "name": "EventData",
    "namespace": "Microsoft.ServiceBus.Messaging",
    "fields": [
        {"name": "SequenceNumber", "type": "long"},
        {"name": "Offset", "type": "string"},
        {"name": "EnqueuedTimeUtc", "type": "string"},
        {"name": "SystemProperties", "type": {"type": "map", "values": _VALUES}},
        {"name": "Properties", "type": {"type": "map", "values": [*_VALUES, "null"]}},
        {"name": "Body", "type": ["null", "bytes"]},
    ],
}
PATH = f"shop/{HUB}/2/2026/01/31/12/00/00.avro"
"""An example of the default blob path of a Capture file."""


def captured(events: Sequence[Sent], *, at: str | None = None, first: int = FIRST, codec: str = "deflate") -> bytes:
    """Return a Capture file that contains `events`, each in its own Avro block.

    With `at`, it is an older file, which has that text as its events' only time.
    """
    file = io.BytesIO()
    records = [_record(event, number, at) for number, event in enumerate(events, first)]
    fastavro.writer(file, SCHEMA, records, codec=codec, sync_interval=1)
    return file.getvalue()


def _record(event: Sent, number: int, at: str | None) -> dict[str, object]:
    time = datetime.fromisoformat(event.enqueued_at)
    milliseconds = (time - datetime(1970, 1, 1)) // timedelta(milliseconds=1)
    return {
        "SequenceNumber": number,
        "Offset": str(number * 1000),
        "EnqueuedTimeUtc": at or f"{time.month}/{time.day}/{time:%Y %I:%M:%S %p}",
        "SystemProperties": {
            **({} if at else {"x-opt-enqueued-time": milliseconds}),
            **({"x-opt-partition-key": event.key} if event.key else {}),
            **({"message-id": event.message_id} if event.message_id else {}),
            **event.system,
        },
        "Properties": event.properties,
        "Body": event.body,
    }
