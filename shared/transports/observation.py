"""The interface for wrapping a whole invocation, for example in a span. A hook only sees events after they occur."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from ..idempotency import Delivery

type Observe = Callable[[str, str, Sequence[Delivery]], AbstractContextManager[None]]
"""Takes the consumer's name, the source's name and the deliveries, whose properties hold the producer's trace context.
The returned context manager stays open until every delivery is settled or parked. It must not change the result or
raise exceptions of its own."""


def unobserved(consumer: str, source: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:  # noqa: ARG001 - the signature of `Observe`
    """The default `Observe`, which does nothing."""
    return nullcontext()
