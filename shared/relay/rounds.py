"""Send, mark, and try again what is left, until patience has run out."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field

from ..idempotency import (
    Clock,
    Destination,
    DestinationKind,
    Hook,
    OutboxStore,
    Outgoing,
    RelayRetrying,
    SendRefusal,
    TransientFailure,
    Unsent,
    WhenRefused,
)
from .blocks import in_turn
from .marks import Mark, Marks
from .memory import Memory
from .outlet import Outlet
from .sender import SendingRefused
from .sending import send_all

_FIRST_PAUSE = 0.5
"""Seconds before what is left is tried again, at most; doubles every time."""
_LONGEST_PAUSE = 10.0
"""Seconds between two tries, at most."""
_UNDECLARED_HEALS_WITHIN = 600.0
"""Seconds for which a message waits whose destination the app does not declare: while one version of it makes room for
another, the other may."""


@dataclass(frozen=True, slots=True)
class Rounds:
    """The rounds of one relay."""

    store: OutboxStore
    outlets: Mapping[str, Outlet]
    memory: Memory
    marks: Marks
    hook: Hook
    clock: Clock
    random: Callable[[], float]
    _turns: defaultdict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))
    """One round at a time for a destination, so that this process sends nothing twice. Never held during a pause."""

    async def see_through(
        self, entries: Sequence[Unsent], patience: float, meanwhile: Callable[[Sequence[Unsent]], Awaitable[None]]
    ) -> None:
        """Send and mark a page of the feed. Raises what stands in the way of the rest when patience has run out.

        `meanwhile` is called with the rest after each failed round.
        """
        deadline = self.clock.monotonic() + patience
        pause = _FIRST_PAUSE
        while entries:
            entries, failure = await self.once(entries, "feed")
            if failure is None:
                return
            await meanwhile(entries)
            delay = pause * self.random()
            if isinstance(failure, TransientFailure):
                delay = max(delay, failure.retry_after or 0.0)
            pause = min(pause * 2, _LONGEST_PAUSE)
            if self.clock.monotonic() + delay >= deadline:
                raise failure
            await self.clock.sleep(delay)

    async def once(self, entries: Sequence[Unsent], by: str) -> tuple[list[Unsent], Exception | None]:
        """One round: what is left, and why; it is told, too."""
        lines: dict[str, list[Unsent]] = {}
        for entry in entries:
            lines.setdefault(entry.destination, []).append(entry)
        ends = await asyncio.gather(*(self._round(name, line, by) for name, line in lines.items()))
        failures = [failure for _, failure in ends if failure]
        failures.sort(key=lambda failure: isinstance(failure, TransientFailure | SendingRefused))  # bugs first
        return [entry for left, _ in ends for entry in left], next(iter(failures), None)

    async def _round(self, name: str, entries: list[Unsent], by: str) -> tuple[list[Unsent], Exception | None]:
        outlet = self.outlets.get(name) or _nowhere(name)
        key_waits = outlet.destination.when_refused is WhenRefused.KEY_WAITS
        async with self._turns[name]:
            entries = [entry for entry in entries if not self.memory.is_marked(entry)]
            if key_waits:
                try:
                    entries = await in_turn(self.store, entries, lift=by == "feed")
                except TransientFailure as failure:
                    self._tell(None, len(entries), failure)
                    return entries, failure
            end = await send_all(outlet, entries, self.memory)
            refused = [Mark(entry, refusal, key_waits=key_waits) for entry, refusal in end.refused]
            unmarked, unwritten = await self.marks.write([*map(Mark, end.sent), *refused], by)
        if unwritten:
            self._tell(None, len(unmarked), unwritten)
        if end.failure:
            self._tell(name, len(end.left), end.failure)
        left = {id(entry) for entry in (*end.left, *unmarked)}
        # Without its block, nothing but this retry keeps the messages behind a refused one in their place.
        unblocked = {entry.partition for entry, _ in end.refused if key_waits and id(entry) in left}
        return [each for each in entries if id(each) in left or each.partition in unblocked], unwritten or end.failure

    def _tell(self, destination: str | None, waiting: int, cause: Exception) -> None:
        self.hook(
            RelayRetrying(
                container=self.marks.container,
                destination=destination,
                waiting=waiting,
                cause=cause,
                refusal=cause.reason if isinstance(cause, SendingRefused) else None,
            )
        )


class _Nowhere:
    """Where messages go whose destination is not declared."""

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:  # noqa: ARG002 - the port's signature
        raise SendingRefused(
            SendRefusal.NO_SUCH_DESTINATION,
            "The app does not declare this destination. Declare it again, or discard the message.",
            heals_within=_UNDECLARED_HEALS_WITHIN,
        )

    async def close(self) -> None:
        """Nothing is open."""


def _nowhere(name: str) -> Outlet:
    return Outlet(Destination(name, DestinationKind.QUEUE), _Nowhere())
