"""What the readers of files return."""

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
    """Where it starts. In an Avro file, its number. Both count from 1."""
    deliveries: tuple[Delivery, ...] = ()
    """The message, or the CloudEvents in it."""
    unreadable: str | None = None
    """Why it is not a message. Never quotes its values."""
    captured_at: datetime | None = None
    """The start of its capture window."""


class Read(Protocol):
    """Reads one file format."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:
        """The entries in order. `name` is the file's path. Raises `Damaged`."""
        ...
