"""Keeps a stored item that is damaged, or that a newer release has written, from hiding the rest of its list."""

from collections.abc import Iterator
from contextlib import contextmanager

from ...idempotency.errors import Unresolved
from .app_code import AppCode


@contextmanager
def skipping_unreadable(name: object) -> Iterator[None]:
    """Leave the block if it cannot parse its item. The command or page then reports `name` in an error."""
    try:
        yield
    except Exception as error:
        is_damaged = isinstance(error, AttributeError | LookupError | TypeError | ValueError)
        if not (is_damaged or isinstance(error.__cause__, Unresolved)):  # A timer's record reports its own damage.
            raise
        AppCode.current().unreadable.add(str(name))
