"""Decides whether the mistakes in an app's declarations stop it."""

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

from ...idempotency.diagnostics.mistakes import warn_once
from ..declarations import Declarations
from ..errors import DeclarationError

_is_postponed = ContextVar("idempotent_consumers.is_refusal_postponed", default=False)


def refuse(declarations: Declarations, mistakes: Sequence[str]) -> None:
    """Raise one `DeclarationError` that lists the mistakes. With `strict=False`, only log them."""
    if _is_postponed.get() or not mistakes:
        return
    if declarations.strict:
        raise DeclarationError("\n".join(mistakes))
    log_errors(mistakes)


def log_errors(problems: Iterable[str]) -> None:
    for problem in problems:
        warn_once("%s", problem, level=logging.ERROR)


@contextmanager
def postponing_refusal() -> Iterator[None]:
    """Let a command import an app that has mistakes. It then gets all of them from `find_mistakes`."""
    token = _is_postponed.set(True)
    try:
        yield
    finally:
        _is_postponed.reset(token)
