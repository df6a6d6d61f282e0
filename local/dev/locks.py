"""Exclusive use of a folder. The operating system releases the lock when the process exits."""

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..stack import PartFailed


@contextmanager
def exclusive(folder: Path, if_taken: str) -> Iterator[None]:
    """Create and lock `folder`. Raises PartFailed with `if_taken` when another process has the lock."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "dev.lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise PartFailed(if_taken) from error
        yield
