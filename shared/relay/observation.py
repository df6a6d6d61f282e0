"""The interface for tracing a change feed page from start to finish. Hooks only receive events after the fact."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Unsent

type Observe = Callable[[str, Sequence[Unsent]], AbstractContextManager[None]]
"""Takes the container name and the page's messages, and returns a context manager.

The context stays open until the messages are sent and marked. It must not change them or raise exceptions of its own.
"""


def unobserved(container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:  # noqa: ARG001 - required by `Observe`
    """The default `Observe`, which does nothing."""
    return nullcontext()
