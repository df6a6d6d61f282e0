"""Defines the interface for wrapping a whole invocation, for example in a tracing span.

A consumer's `hook` callback cannot do this, because it receives events only after they occur.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Delivery

type Observe = Callable[[str, str, Sequence[Delivery]], AbstractContextManager[None]]
"""Returns a context manager that wraps an invocation, given the consumer's name, the source's name and the deliveries.

The deliveries' properties hold the producer's trace context. The context manager stays open until every delivery is
settled or saved for an operator. It must not change the result or raise exceptions of its own.
"""


def unobserved(consumer: str, source: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:  # noqa: ARG001 - the signature of `Observe`
    """Return a context manager that does nothing. This is the default `Observe` when no tracing is configured."""
    return nullcontext()
