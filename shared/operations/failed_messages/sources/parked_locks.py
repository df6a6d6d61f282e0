"""Locks a parked event while a command resubmits or discards it, as Service Bus locks a dead-lettered message.

The lock is a time in the event's row, written under the row's ETag. It expires, so that a killed command frees it.
"""

from datetime import UTC, datetime, timedelta

from ....parking.reading import ParkedRows
from ....parking.retention import CopyRetention
from ....transports.parking import Kept
from ...audit.trail import DISCARDED
from ...text import moment
from .lock_errors import lock_lost

_DURATION = timedelta(minutes=5)


class ParkedLock:
    """One command's hold on one event. SDK exceptions are not caught."""

    def __init__(self, rows: ParkedRows, name: str, listed: Kept) -> None:
        self._rows = rows
        self._name = name
        self._listed = listed
        self._row = listed
        self._until: datetime | None = None
        """When the lock expires. It also tells this lock from another command's, after a lost response."""

    async def acquire(self) -> str | None:
        """Lock the event, or return the reason why this command must leave it alone."""
        self._until = datetime.now(UTC) + _DURATION
        if self._row.locked_until:
            self._row = await self._rows.current(self._row)
        while not self._is_held:
            obstacle = self._obstacle()
            if obstacle:
                self._until = None
                return obstacle
            locked = await self._rows.lock(self._row, self._until)
            self._row = locked or await self._rows.current(self._row)
        return None

    async def settle(self, state: str, retention: CopyRetention, *, is_edited: bool) -> None:
        """Record what was done, and unlock the event.

        If the lock has expired, another command may have acted too. A resubmission cannot be taken back, so it wins
        over a discard. The command that finds the contradiction raises `ServiceUnavailable`.
        """
        while not await self._rows.mark(self._row, state, retention, is_edited=is_edited):
            self._row = await self._rows.current(self._row)
            if state == DISCARDED and not self._is_held and self._row.state != DISCARDED:
                raise lock_lost(self._name, state)
        self._until = None
        if self._row.state == DISCARDED and state != DISCARDED:
            raise lock_lost(self._name, state)

    async def release(self) -> None:
        """Unlock the event, unless it was settled."""
        if self._until and not self._is_held:  # The request that locks it may have failed after it was applied.
            self._row = await self._rows.current(self._row)
        while self._is_held:
            unlocked = await self._rows.lock(self._row, None)
            self._row = unlocked or await self._rows.current(self._row)

    @property
    def _is_held(self) -> bool:
        return self._until is not None and self._row.locked_until == self._until

    def _obstacle(self) -> str | None:
        row = self._row
        if row.state and row.state != self._listed.state:
            return f"Another command has marked it as {row.state}."
        if row.locked_until and row.locked_until > datetime.now(UTC):
            until = moment(row.locked_until)[:19]
            return f"Another command is resubmitting or discarding it. If that was killed, try again after {until} UTC."
        if row.parked_at != self._listed.parked_at:
            return "It has changed since it was listed. Try again."
        return None
