"""Defines the callback that keeps a tracing span open while a change feed page is processed.

The telemetry hook cannot be used for this, because it only receives events about work that has already finished.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Unsent

type Observe = Callable[[str, Sequence[Unsent]], AbstractContextManager[None]]
"""A tracing callback that takes a container name and a change feed page's messages, and returns a context manager.

The context stays open until the messages are sent and their outbox documents are updated. It must not change the
messages or raise exceptions of its own.
"""


def unobserved(container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:  # noqa: ARG001
    """Trace nothing. This is the default when tracing is not configured. The arguments exist to match `Observe`."""
    return nullcontext()
