"""Decides whether the mistakes in an app's declarations stop it."""

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

from ...idempotency.diagnostics.mistakes import warn_once
from ..errors import DeclarationError
from .declarations import Declarations

_postponed: ContextVar[list[str] | None] = ContextVar("idempotent_consumers.postponed_mistakes", default=None)


def refuse(declarations: Declarations, mistakes: Sequence[str]) -> None:
    """Raise one `DeclarationError` that lists the mistakes. With `strict=False`, only log them."""
    postponed = _postponed.get()
    if postponed is not None:
        postponed.extend(mistakes)
    elif mistakes and declarations.strict:
        raise DeclarationError("\n".join(mistakes))
    else:
        log_errors(mistakes)


def log_errors(problems: Iterable[str]) -> None:
    for problem in problems:
        warn_once("%s", problem, level=logging.ERROR)


@contextmanager
def postponing_refusal() -> Iterator[list[str]]:
    """Let a command import an app that has mistakes, and collect those that the import has shown.

    Only `find_mistakes` returns all of them.
    """
    outer = _postponed.get()
    postponed = [] if outer is None else outer
    token = _postponed.set(postponed)
    try:
        yield postponed
    finally:
        _postponed.reset(token)
