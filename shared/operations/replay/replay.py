"""READ THIS FIRST: a replay reads files batch by batch and hands each message to the consumer as its trigger would.

It needs no agreement with the running app: both go through the same gate, and whoever comes second finds a duplicate.
Nothing is sent to a broker, which would give it a new place in the stream.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import batched, islice
from typing import Any

from ...idempotency import Delivery, IdempotentConsumer, LatestStateConsumer
from ..prediction import read_only, retention_of
from .files import File
from .journal import Journal
from .records import Damaged, Read, Record
from .report import Report

_BATCH = 100
"""Entries that share commits, as many as an invocation of the trigger has at most."""
_PATIENCE = 60.0
"""Seconds for which an outage is waited out. What is done by then is done; the replay can be begun again."""


class NoMarkers(Exception):
    """A dry run looks for markers, and this consumer has none."""


type Progress = Callable[[int, int], None]
"""Told of bytes and of messages that are done since it was told last."""


@dataclass(frozen=True, slots=True)
class Replay:
    """One replay."""

    consumer: IdempotentConsumer[Any] | LatestStateConsumer[Any]
    """Who gets the messages."""
    read: Callable[[str], Read]
    """The reader for a file of this name."""
    journal: Journal
    """How far it has come."""
    dry_run: bool = False
    """Only look for markers, and compare: nothing is written and no handler is run."""
    past_retention: bool = False
    """Process also what is older than markers live: what was done then is done once more."""

    async def run(self, files: Sequence[File], progress: Progress) -> Report:
        """Read all files; what the journal has of them is passed over.

        Raises what the consumer raises: `TransientFailure` in an outage, and programming errors.
        """
        for file in files:
            async with file.open() as content:
                await self._replay(file, content, progress)
        return self.journal.report

    def expired(self, files: Sequence[File]) -> Sequence[File]:
        """Files that are as a whole older than markers live."""
        limit = self._oldest()
        return [file for file in files if limit and file.changed_at < limit]

    async def _replay(self, file: File, content: Any, progress: Progress) -> None:
        consumer = comparing(self.consumer) if self.dry_run else self.consumer
        done = self.journal.done_of(file.name)
        at, damage = 0, Report()
        records = _until_damage(self.read(file.name)(file.name, content), damage)
        for batch in batched(islice(records, done, None), _BATCH, strict=False):
            report = Report(unreadable=sum(record.unreadable is not None for record in batch))
            deliveries = [delivery for record in batch for delivery in record.deliveries]
            young = [delivery for delivery in deliveries if not self._is_too_old(delivery)]
            report.too_old = len(deliveries) - len(young)
            for outcome in await consumer.consume_all(young, patience=_PATIENCE):
                report.count(outcome, dry_run=self.dry_run)
            self.journal.note(file.name, len(batch), report)
            at, before = content.tell(), at
            progress(at - before, len(deliveries))
        if damage.damaged:
            self.journal.note(file.name, 0, damage)
        progress(file.size - at, 0)

    def _is_too_old(self, delivery: Delivery) -> bool:
        limit = self._oldest()
        return bool(limit and delivery.enqueued_at and delivery.enqueued_at < limit)

    def _oldest(self) -> datetime | None:
        """Markers of messages before that may have expired; None where that does not matter, or they never do."""
        kept = retention_of(self.consumer)
        return None if self.past_retention or kept is None else self.consumer.clock.now() - kept


def comparing(consumer: IdempotentConsumer[Any] | LatestStateConsumer[Any]) -> IdempotentConsumer[Any]:
    """As `looking`. Raises `NoMarkers`."""
    if isinstance(consumer, LatestStateConsumer):
        raise NoMarkers(f"{consumer.name} keeps the newest state and no markers: there is nothing to compare with.")
    return read_only(consumer)


def _until_damage(records: Iterator[Record], damage: Report) -> Iterator[Record]:
    """The entries before the place at which a file is cut off."""
    try:
        yield from records
    except Damaged:
        damage.damaged = 1
