"""What a broker or the timer's schedule monitor says about one source's progress."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ..environment.services import Services
from ..environment.sources import Source
from ..times import EARLIEST

STALLED_AFTER = timedelta(minutes=10)
"""How long work may wait without progress. A cold start, a deployment or a slow batch takes less."""
SECOND_LOOK_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class Waiting:
    """Messages that are not making progress."""

    since: datetime
    count: int
    text: str
    message_id: str = ""


@dataclass(frozen=True, slots=True)
class Unread:
    """The events after the checkpoint of one hub partition."""

    checkpoint_at: datetime
    count: int


@dataclass(frozen=True, slots=True)
class Backlog:
    cleared_until: datetime = EARLIEST
    """Every message that failed before this time has left the source."""
    stall: Waiting | None = None
    redelivered: Sequence[Waiting] = ()
    poisoned: Waiting | None = None
    """The messages in the poison queue of a Storage queue."""
    doubt: str = ""
    """Why it is unknown whether the source is stalled."""
    unread: Sequence[Unread] = ()
    expired: int = 0
    """The number of a hub's events that have expired unread."""
    interval: timedelta = timedelta()
    """The time between a timer's last run and its next one."""

    def held_up_by(self, failed_at: datetime) -> int:
        """Count the unread events of the hub partitions that have written no checkpoint since a failure.

        This is an upper bound: logs do not name the failing partition, and other events of the batch may be done.
        """
        return sum(each.count for each in self.unread if each.checkpoint_at <= failed_at)


async def has_committed(services: Services, source: Source, since: datetime) -> bool:
    """Whether the source's owner has written a marker since this time."""
    container = source.container
    return bool(container and await services.queries(container).processed_since(since, 1, source.owner))


async def pause() -> None:
    """Give a busy reader time to advance. One that writes no markers shows its progress in no other way."""
    await asyncio.sleep(SECOND_LOOK_SECONDS)
