"""Defines the types for reading messages from files for the `replay` command. All file formats share them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import BinaryIO, Protocol

from ...idempotency import Delivery


class Damaged(Exception):
    """Raised when the rest of a file, starting at `line`, cannot be read. The records before that line are valid."""

    def __init__(self, cause: str, line: int | None = None) -> None:
        super().__init__(cause)
        self.line = line


@dataclass(frozen=True, slots=True)
class Record:
    """One entry of a replay file: either a message or the reason why the entry is unreadable."""

    line: int
    """The line on which the entry starts or, in an Avro file, the record's number. Both count from 1."""
    deliveries: tuple[Delivery, ...] = ()
    """The entry's message or, if the message contains CloudEvents, one `Delivery` for each event."""
    unreadable: str | None = None
    """Why the entry is not a valid message. The text never quotes the entry's values."""
    captured_at: datetime | None = None
    """For an Event Hubs Capture file, the start of the file's time window."""
    subject: str | None = None
    """The message's Service Bus subject. The `subject` of an event in it is that event's type instead."""
    captured_properties: Mapping[str, object] | None = None
    """For a Capture file, the system properties without the conversion to the host's form. The journal hashes these."""


class Read(Protocol):
    """Reads one file format."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:
        """Yield the file's entries in order. `name` is the file's path. Raises `Damaged`."""
        ...
