"""Sends all the outbox messages that an outage has parked, in the order of publishing.

The relay sends a partition's messages in the order of their last write, so each write is awaited before the next.
"""

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import batched

from ...app import Service
from ...idempotency import CommitConflict
from ...idempotency.storage.store import read_latest
from ..audit.trail import Audit
from ..environment.services import Services
from ..errors import InvalidRequest, ServiceUnavailable
from ..pending import Pending, subject_of
from . import outbox

_BATCH = 100
"""The number of messages that are written to the audit trail together."""


def sendable(services: Services, items: Iterable[Pending]) -> tuple[list[Pending], Counter[str]]:
    """Return the parked messages that can be sent together, and the number of the others for each reason."""
    found: list[Pending] = []
    skipped = Counter[str]()
    for item in items:
        if item.state != outbox.PARKED:
            continue
        reason = outbox.reason_to_skip(services, item.stored)
        if reason:
            skipped[reason] += 1
        else:
            found.append(item)
    return sorted(found, key=lambda item: item.position), skipped


def skipped_note(skipped: Counter[str]) -> str:
    counts = ", ".join(f"{count:,} {reason}" for reason, count in sorted(skipped.items()))
    return f"These parked messages were skipped: {counts}. `outbox list` shows the next step for each."


def changed_note(count: int) -> str:
    return f"Left out, because someone else changed them meanwhile: {count:,}."


async def send_all(services: Services, items: Sequence[Pending], audit: Audit | None) -> AsyncIterator[Pending]:
    """Queue these parked messages again, and yield each. One that someone else has changed since is left out.

    The first error ends the run, so that no message overtakes another. A second run continues at that message.
    """
    for batch in batched(items, _BATCH):
        queued, error = await _send_batch(services, batch, audit) if audit else (batch, None)
        for item in queued:
            yield item
        if error:
            raise error


async def _send_batch(
    services: Services, batch: Sequence[Pending], audit: Audit
) -> tuple[Sequence[Pending], Exception | None]:
    """The error is returned, because raising it would record the whole batch as failed."""
    async with audit.recording("send", [subject_of(services, item) for item in batch]) as failed:
        failed.update(item.name for item in batch)
        error = None
        try:
            for item in batch:
                if await _requeue(services, item):
                    failed.remove(item.name)
        except (InvalidRequest, ServiceUnavailable) as raised:
            error = raised
    return [item for item in batch if item.name not in failed], error


async def _requeue(services: Services, item: Pending) -> bool:
    store = services.runtime.stores[item.stored.container]
    async with services.calling(Service.COSMOS):
        document = await read_latest(store, item.partition, item.stored.id)
        if document is None or document.body.get("parked") != item.stored.body["parked"]:
            return False
        try:
            await store.commit(item.partition, [outbox.requeued(document)])
        except CommitConflict:
            return False
    return True
