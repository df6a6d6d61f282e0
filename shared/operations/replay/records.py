"""The types that all file readers share."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import BinaryIO, Protocol

from ...idempotency import Delivery


class Damaged(Exception):
    """A file cannot be read from `line` on. The records before it are valid."""

    def __init__(self, cause: str, line: int | None = None) -> None:
        super().__init__(cause)
        self.line = line


@dataclass(frozen=True, slots=True)
class Record:
    """One entry of a file."""

    line: int
    """The line on which the entry starts or, in an Avro file, the record's number. Both count from 1."""
    deliveries: tuple[Delivery, ...] = ()
    """The message, or the CloudEvents in it."""
    unreadable: str | None = None
    """Why the entry is not a valid message. The text never quotes the entry's values."""
    captured_at: datetime | None = None
    """The start of its capture window."""


class Read(Protocol):
    """Reads one file format."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:
        """The entries in order. `name` is the file's path. Raises `Damaged`."""
        ...
