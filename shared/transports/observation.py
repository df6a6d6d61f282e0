"""Defines the interface for wrapping a whole invocation, for example in a tracing span.

A consumer's `hook` callback cannot do this, because it receives events only after they occur.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Delivery

type Observe = Callable[[str, str, Sequence[Delivery]], AbstractContextManager[None]]
"""A callback that returns a context manager to wrap one function invocation, for example in a tracing span.

It takes the consumer's name, the name of the queue, event hub or route, and the messages. Their properties hold the
producer's trace context. The context manager stays open until every message is settled or saved for an operator. It
must not change the result or raise exceptions of its own.
"""


def unobserved(consumer: str, source: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:  # noqa: ARG001
    """Trace nothing. This is the default when tracing is not configured. The arguments exist to match `Observe`."""
    return nullcontext()
