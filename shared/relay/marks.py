"""What became of messages, written where they are stored: one commit a partition."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import batched

from ..idempotency import (
    Clock,
    CommitConflict,
    Document,
    Doubtful,
    Hook,
    Operation,
    OutboxParked,
    OutboxSent,
    OutboxStore,
    Replace,
    RetentionWindow,
    Unsent,
)
from .blocks import blocking
from .memory import Memory
from .partitions import side_by_side
from .sender import SendingRefused

_MOST_IN_A_COMMIT = 100
"""Operations: no store takes more."""


@dataclass(frozen=True, slots=True)
class Mark:
    """What is to be written of one message."""

    entry: Unsent
    """Which."""
    refusal: SendingRefused | None = None
    """Why it was refused for good; None when it was sent."""
    key_waits: bool = False
    """Whether the others of its key wait for it."""


@dataclass(frozen=True, slots=True)
class Marks:
    """Writes marks, and tells of them."""

    container: str
    """How the store is called in events."""
    store: OutboxStore
    """Where the messages are."""
    kept: RetentionWindow
    """How long a message that was sent is kept for whoever asks."""
    memory: Memory
    """Forgets what is marked."""
    hook: Hook
    clock: Clock

    async def write(self, marks: Sequence[Mark], by: str) -> tuple[list[Unsent], Exception | None]:
        """Write them; those that could not be, and why."""
        partitions: defaultdict[str, list[Mark]] = defaultdict(list)
        for mark in marks:
            partitions[mark.entry.partition].append(mark)
        unwritten: list[Unsent] = []
        failures: list[Exception] = []

        async def write(partition: str, those: list[Mark]) -> None:
            for part in _commits(those):
                try:
                    await self._commit(partition, part, by)
                except Exception as failure:  # noqa: BLE001 - raised when the others are marked
                    unwritten.extend(mark.entry for mark in part)
                    failures.append(failure)

        await side_by_side(partitions, write)
        return unwritten, failures[0] if failures else None

    async def _commit(self, partition: str, marks: list[Mark], by: str) -> None:
        """A message that somebody else has marked meanwhile is left to what they say of it."""
        others: list[Mark] = []
        while marks:
            try:
                await self.store.commit(partition, [each for mark in marks for each in self._operations(mark)])
                break
            except Doubtful:
                self.memory.doubted([mark.entry for mark in marks])
                raise
            except CommitConflict as conflict:
                lost = marks[conflict.index]
                # Whoever has marked one of a page has marked more of it: one look instead of a conflict for each.
                ids = [mark.entry.id for mark in marks if mark is not lost]
                found = await self.store.read_many(partition, ids, bookmark=conflict.bookmark) if ids else {}
                ours = [mark for mark in marks if mark is not lost and _is_as_read(mark.entry, found)]
                others += [mark for mark in marks if mark not in ours]
                marks = ours
        for mark in marks:
            self._tell(mark, by, again=False)
        for mark in others:
            self._tell(mark, by, again=not self.memory.is_doubted(mark.entry))
        for mark in (*marks, *others):
            self.memory.forget(mark.entry)

    def _operations(self, mark: Mark) -> list[Operation]:
        entry, now = mark.entry, self.clock.now()
        match mark.refusal:
            case None:
                return [Replace(entry.id, entry.sent(now), entry.etag, self.kept.seconds)]
            case SendingRefused(reason=reason, description=why) if mark.key_waits:
                return [Replace(entry.id, entry.first_in_line(now, reason, why), entry.etag), blocking(entry)]
            case SendingRefused(reason=reason, description=why):
                return [Replace(entry.id, entry.parked(now, reason, why), entry.etag)]

    def _tell(self, mark: Mark, by: str, *, again: bool) -> None:
        entry = mark.entry
        if mark.refusal is None:
            age = (self.clock.now() - entry.staged_at).total_seconds()
            self.hook(
                OutboxSent(
                    container=self.container,
                    key=entry.key,
                    destination=entry.destination,
                    message_id=entry.message.message_id if entry.message else "",
                    by=by,
                    again=again,
                    seconds=max(0.0, age),
                )
            )
        elif not again:
            self.hook(
                OutboxParked(
                    container=self.container,
                    key=entry.key,
                    destination=entry.destination,
                    document=entry.id,
                    reason=mark.refusal.reason,
                    description=mark.refusal.description,
                    key_waits=mark.key_waits,
                )
            )


def _is_as_read(entry: Unsent, found: Mapping[str, Document]) -> bool:
    return entry.id in found and found[entry.id].etag == entry.etag


def _commits(marks: Sequence[Mark]) -> Iterator[list[Mark]]:
    """What shares a commit: those that were sent. One that was refused is kept whole, and may fill a commit alone."""
    for part in batched([mark for mark in marks if not mark.refusal], _MOST_IN_A_COMMIT):
        yield list(part)
    for mark in marks:
        if mark.refusal and not (mark.key_waits and mark.entry.refused):  # else it is written already
            yield [mark]
