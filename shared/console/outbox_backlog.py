"""Defines the console's action for `outbox send --all`."""

from collections.abc import Sequence
from itertools import starmap

from ..operations.audit.earlier_try import EarlierTry
from ..operations.audit.trail import Audit
from ..operations.environment.services import Services
from ..operations.failed_messages.grouping import Cause
from ..operations.pending import Pending
from ..operations.shown import is_as_shown, versions_of
from ..operations.stuck_work import outbox, outbox_backlog
from .runs import Plan, Results, Row


async def listed_names(services: Services, destination: str) -> list[str]:
    """Name the parked messages that the page lists for this destination, or for all if that is empty."""
    return [item.name for item in await outbox.parked(services) if destination in ("", item.owner)]


def sending_plan(services: Services, names: Sequence[str]) -> Plan:
    previewed = set(names)

    async def run(audit: Audit | None, results: Results) -> None:
        parked = [item for item in await outbox.parked(services) if item.name in previewed]
        finished = await EarlierTry(services, "send").finished(previewed - {item.name for item in parked})
        results.rows += starmap(Row.finished_earlier, finished.items())

        parked = [item for item in parked if is_as_shown(item, results.shown)]
        results.seen |= versions_of(parked)
        items, skipped = outbox_backlog.sendable(services, parked)
        if skipped:
            results.gaps.note(outbox_backlog.skipped_note(skipped))

        outcome = "queued for sending" if audit else "would be queued for sending"
        results.progress = 0, len(items)
        earlier = len(results.rows)

        def report(item: Pending) -> None:
            detail = f"A message to {item.owner}."
            results.rows.append(Row(item.name, outcome, detail, partitions=[item.partition], cause=Cause.of_item(item)))
            results.progress = len(results.rows) - earlier, len(items)

        await outbox_backlog.send_all(services, items, audit, report)

        changed = len(previewed) - skipped.total() - len(finished) - (len(results.rows) - earlier)
        if changed:
            results.gaps.note(outbox_backlog.changed_note(changed))

    return Plan("Send", "outbox", run, destructive=False, shows_progress=True)
