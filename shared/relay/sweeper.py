"""Sends what the index shows as unsent, skipping the backlog of destinations that fail."""

from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from math import inf

from ..idempotency import TransientFailure
from .backlog import EPOCH, Backlog
from .rounds import Rounds
from .sender import SendingRefused

_SWEEPS_FOR = 30.0
"""Seconds after which a sweep takes no further page: the next comes within a minute."""
_SETTLED = timedelta(minutes=1)
"""No commit with an older time is still under way, even from an instance whose clock is off."""


@dataclass(slots=True)
class Sweep:
    """The result of one sweep."""

    oldest: float = 0.0
    """Age in seconds of the oldest message that it found."""
    complete: bool = False
    bugs: list[Exception] = field(default_factory=list)


class Sweeper:
    """Each run continues where the last one stopped, so that no backlog hides the messages behind it."""

    def __init__(self, rounds: Rounds, age: timedelta) -> None:
        """`age`: younger messages are left alone."""
        self._rounds = rounds
        self._age = age
        self._started = -inf
        self._position = EPOCH
        self._behind: dict[str, datetime] = {}
        """The positions of destinations that have failed."""

    @property
    def rested(self) -> bool:
        """Whether the last run started at least `age` ago."""
        return self._rounds.clock.monotonic() - self._started >= self._age.total_seconds()

    def rewind(self) -> None:
        """Start the next run from the oldest message."""
        self._position, self._behind = EPOCH, {}

    async def run(self, skip: Collection[str] = ()) -> Sweep:
        """Try each message once, except those for the destinations in `skip`. Raises `TransientFailure`."""
        clock, result = self._rounds.clock, Sweep()
        now, deadline = clock.now(), clock.monotonic() + _SWEEPS_FOR
        self._started = clock.monotonic()
        backlog = Backlog(self._rounds.store, now - self._age)
        position, behind = self._position, dict(self._behind)
        held = {name: behind.pop(name, position) for name in skip}
        while clock.monotonic() < deadline:
            start = backlog.position = max(backlog.position, min([position, *behind.values()]))
            if not (page := await backlog.next_page()):
                result.complete, backlog.position = True, now - self._age
                break
            result.oldest = max(result.oldest, (now - page[0].staged_at).total_seconds())
            began = clock.monotonic()
            left, failure = await self._rounds.once([each for each in page if each.destination not in held], "sweep")
            for entry in left:
                held[entry.destination] = min(start, now - _SETTLED)
                behind.pop(entry.destination, None)
            if failure:  # happens once for a destination, whose timeouts must not use up the time of the others
                deadline += clock.monotonic() - began
                if not isinstance(failure, TransientFailure | SendingRefused):
                    result.bugs.append(failure)
        reached = min(backlog.position, now - _SETTLED)
        self._position = max(position, reached)
        self._behind = {name: max(at, reached) for name, at in behind.items()} | held
        return result
