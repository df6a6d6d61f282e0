"""What the readers of files have in common: a record is a message as it was, or a place where none could be read."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import BinaryIO, Protocol

from ...idempotency import Delivery


@dataclass(frozen=True, slots=True)
class Unreadable:
    """What stands in a file and is no message."""

    why: str
    """For a person; never its content."""


class Damaged(Exception):
    """A file ends before its end. What stands before that was read."""


@dataclass(frozen=True, slots=True)
class Record:
    """One entry of a file."""

    deliveries: tuple[Delivery, ...]
    """The message, or the CloudEvents in it; empty where nothing could be read."""
    unreadable: Unreadable | None = None
    """Why nothing could be read."""


class Read(Protocol):
    """Reads a kind of file."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:
        """The entries in their order. `name`: the file's path, which may say more. Raises `Damaged`."""
        ...
