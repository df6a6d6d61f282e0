"""Holds a Service Bus session behind its failing message, as the broker does."""

from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from ...idempotency import Busy
from ..calls import Invocation
from .routing import Envelope

type Invoke = Callable[[Envelope, int, Invocation], Awaitable[None]]


@dataclass(slots=True)
class _Unsettled:
    envelope: Envelope
    count: int
    """The delivery count of the next delivery."""
    has_failed: bool = False


class Session:
    """The unsettled messages of one session, for one consumer. Only one call may use it at a time."""

    def __init__(self, invoke: Invoke) -> None:
        self._invoke = invoke
        self._messages: deque[_Unsettled] = deque()

    async def deliver(self, envelope: Envelope, count: int, *, may_wait: bool) -> Invocation:
        """Add a message unless it is already here, and deliver the session's messages in order until one fails.

        Return the invocation that failed, or else the message's own. With `may_wait`, an earlier message that fails
        once more gives an empty invocation, because an earlier call has raised its failure.
        """
        if not any(message.envelope is envelope for message in self._messages):
            self._messages.append(_Unsettled(envelope, count))

        own = Invocation()
        while self._messages:
            first = self._messages[0]
            invocation = own if first.envelope is envelope else Invocation()
            await self._invoke(first.envelope, first.count, invocation)

            if invocation.error or any(isinstance(outcome, Busy) for outcome in invocation.outcomes):
                is_known = first.has_failed
                first.has_failed = True
                first.count += 1
                if invocation.error and invocation is not own:
                    invocation.error.add_note("Another message of the same session raised this, and holds the session.")
                return own if may_wait and is_known else invocation

            self._messages.popleft()
        return own
