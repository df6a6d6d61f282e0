"""Trying until it is decided: what a failed try tells the next one, how long to wait for it, and when to stop."""

from ..config import Parts
from ..conflicts import LostRace, MarkerConflict
from ..errors import AlreadyExists, Doubtful, TransientFailure
from ..hooks import Retrying
from ..identity.identified_message import Intake
from ..markers.marker import Told
from ..store import Document
from .backoff import Patience

__all__ = ["Attempts", "LostRace", "MarkerConflict"]

_LOST_RACES = 5
"""How often a handler runs again at once after losing a document; then it is contention, and waits like an outage."""
_FIRST_RACE_DELAY = 0.02
"""Seconds before a handler runs again, at most: a commit takes about 10 ms; doubles with every lost race."""


class Attempts[M]:
    """The tries to get one commit decided."""

    def __init__(self, parts: Parts[M], first: Intake, patience: Patience, told: Told | None) -> None:
        """`first`: the delivery that the commit begins with. `told`: why to look for markers before the first try."""
        self.told = told
        """Why to look for markers before the next try; None to run without looking."""
        self.bookmark: str | None = None
        """For every read of the next try: what the last commit met."""
        self.tombstones: dict[str, Document] = {}
        """Of deleted entities whose ids the next try may reuse."""
        self._parts = parts
        self._first = first
        self._patience = patience
        self._races: list[LostRace] = []

    async def failed(self, failure: MarkerConflict | LostRace | TransientFailure) -> None:
        """Learn from a failed try and wait until the next one.

        Raises the failure when patience has run out, and `AlreadyExists` when trying again would not end it.
        """
        match failure:
            case MarkerConflict(bookmark=bookmark):
                self.told, self.bookmark = Told.CONFLICT, bookmark
            case LostRace(bookmark=bookmark):
                self.bookmark = bookmark
                self._races.append(failure)
                if len(self._races) <= _LOST_RACES:
                    ceiling = _FIRST_RACE_DELAY * 2.0 ** (len(self._races) - 1)
                    await self._parts.clock.sleep(ceiling * self._parts.random())
                else:
                    await self._wait_out(_contention(self._races))
            case Doubtful():
                self.told, self.bookmark = Told.DOUBT, None
                await self._wait_out(failure)
            case TransientFailure():
                await self._wait_out(failure)

    async def _wait_out(self, failure: TransientFailure) -> None:
        delay = self._patience.delay_after(failure)
        delivery, key = self._first.delivery, self._first.key.digest
        self._parts.hook(Retrying(consumer=self._parts.name, delivery=delivery, key=key, cause=failure, delay=delay))
        await self._parts.clock.sleep(delay)


def _contention(races: list[LostRace]) -> TransientFailure:
    """What it means to lose so many. Raises `AlreadyExists` for a handler that creates the same document every time,
    although it could see that it is there."""
    last = races[-1]
    if all(race.create and race.document == last.document for race in races):
        raise AlreadyExists(f"Document {last.document} already exists; another message created it.") from last
    failure = TransientFailure(f"The commit conflicted {len(races)} times, last on document {last.document}.")
    failure.__cause__ = last.__cause__
    return failure
