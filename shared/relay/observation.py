"""Defines how tracing wraps the processing of a change feed page.

A telemetry hook cannot do this, because it is called only after something has happened.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Unsent

type Observe = Callable[[str, Sequence[Unsent]], AbstractContextManager[None]]
"""Takes the container name and the page's messages, and returns a context manager.

The context stays open until the messages are sent and their outbox documents are updated. It must not change the
messages or raise exceptions of its own.
"""


def unobserved(container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:  # noqa: ARG001 - required by `Observe`
    """Trace nothing. This is the default when tracing is not configured."""
    return nullcontext()
