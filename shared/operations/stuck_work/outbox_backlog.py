"""Sends all the outbox messages that an outage has parked, in the order of publishing.

The relay sends a partition's messages in the order of their last write, so each write is awaited before the next.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import batched

from ...app import Service
from ...idempotency import CommitConflict, Document, Store
from ...idempotency.database.store import read_latest
from ..audit.trail import Audit
from ..environment.services import Services
from ..errors import ServiceUnavailable, even_if_cancelled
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
    labels = {outbox.REFUSED_FOR_CONTENT: "refused for their content"}
    counts = ", ".join(f"{count:,} {labels.get(reason, reason)}" for reason, count in sorted(skipped.items()))
    return f"These parked messages were skipped: {counts}. `outbox list` shows the next step for each."


def changed_note(count: int) -> str:
    return f"Left out, because someone else changed them meanwhile: {count:,}."


async def send_all(
    services: Services, items: Sequence[Pending], audit: Audit | None, report: Callable[[Pending], None]
) -> None:
    """Queue these parked messages again, and report each. One that someone else has changed since is left out.

    The first error ends the run, so that no message overtakes another. A second run continues at that message.
    """
    if audit is None:
        for item in items:
            report(item)
        return

    for batch in batched(items, _BATCH):
        await even_if_cancelled(_send_batch(services, batch, audit, report))


async def _send_batch(
    services: Services, batch: Sequence[Pending], audit: Audit, report: Callable[[Pending], None]
) -> None:
    async with audit.recording("send", [subject_of(services, item) for item in batch]) as outcomes:
        outcomes.failed.update(item.name for item in batch)
        for item in batch:
            async with services.calling(Service.COSMOS):
                document = await read_latest(_store_of(services, item), item.partition, item.stored.id)
            if document is None or document.body.get("parked") != item.stored.body["parked"]:
                continue

            outcomes.failed.remove(item.name)
            await _requeue(services, item, document)
            outcomes.succeeded.add(item.name)
            report(item)


async def _requeue(services: Services, item: Pending, document: Document) -> None:
    unknown = f"{item.name} may or may not have been queued"
    try:
        async with services.calling(Service.COSMOS):
            await _store_of(services, item).commit(item.partition, [outbox.requeued(document)])
    except CommitConflict as conflict:  # The SDK may have repeated a request that had succeeded.
        raise ServiceUnavailable(f"{unknown}, because it had a concurrent update.") from conflict
    except ServiceUnavailable as error:
        raise ServiceUnavailable(f"{unknown}. {error}") from error


def _store_of(services: Services, item: Pending) -> Store:
    return services.runtime.stores[item.stored.container]
