"""Defines the change that sends all parked outbox messages."""

from collections import Counter
from dataclasses import dataclass, field

from ..audit.earlier_try import EarlierTry
from ..pending import Pending
from ..stuck_work import outbox, outbox_backlog
from .driver import Attempt
from .items import SEND, row_of


@dataclass(slots=True)
class SendAll:
    destination: str = ""
    """Selects only the messages for this destination."""
    skipped: Counter[str] = field(default_factory=Counter, init=False)
    """How many parked messages the latest run has skipped, for each reason."""

    async def run(self, attempt: Attempt[Pending]) -> None:
        services, gaps = attempt.services, attempt.gaps
        parked = await outbox.parked(services)
        left = {item.name for item in parked}
        selected = [item for item in parked if self.destination in ("", item.owner)]
        items, self.skipped = outbox_backlog.sendable(services, selected)

        earlier_try = EarlierTry(services, SEND.verb)
        if attempt.confirmed:
            previewed = attempt.confirmed.changes.keys()
            items = [item for item in items if item.name in previewed]
            attempt.report_finished(await earlier_try.finished(previewed - left))
            total = len(previewed) - len(attempt.rows)
        else:
            await earlier_try.note(attempt.audit.why if attempt.audit else None, gaps, left=left)
            total = len(items)
        if self.skipped:
            gaps.note(outbox_backlog.skipped_note(self.skipped))

        def report(item: Pending) -> None:
            attempt.report(item, row_of(item, attempt.label(SEND.outcome)))
            attempt.advance(len(attempt.results), total)

        attempt.select(items)
        attempt.advance(0, total)
        await outbox_backlog.send_all(services, items, attempt.audit, report)
        if len(attempt.results) < total:
            gaps.note(outbox_backlog.changed_note(total - len(attempt.results)))
