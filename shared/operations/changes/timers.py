"""Defines the change that skips or retries a timer's steps."""

from dataclasses import dataclass
from functools import partial
from typing import Self

from ..failed_messages.grouping import Cause
from ..risks import refusal_of
from ..stuck_work.timer_changes import change
from ..stuck_work.timer_plans import Item, Request, TimerChange
from ..stuck_work.timers import cause_text, parse_time
from .driver import Attempt, Row


@dataclass(frozen=True, slots=True)
class ChangeTimer:
    request: Request

    @classmethod
    def of(cls, action: str, name: str, partition: str | None, until: str | None, time: str | None) -> Self:
        """Parse the times that an operator has typed. Raises `InvalidRequest`."""
        last, only = (None if text is None else parse_time(text) for text in (until, time))
        return cls(Request(action, name, partition, last, only))

    async def run(self, attempt: Attempt[TimerChange]) -> None:
        changed = await change(attempt.services, self.request, attempt.audit, attempt.risks, attempt.shown)
        attempt.select([changed])

        outcome = "not changed" if changed.refused else attempt.label(self.request.outcome)
        attempt.summary = f"{outcome.capitalize()}: {changed.description}"
        if changed.refused:
            attempt.summary += f" {refusal_of(changed.refused)}"

        row = partial(Row, outcome=outcome, changes=not changed.refused, remarks=[risk.text for risk in changed.risks])
        rows = [
            row(item.name, detail=item.detail, partitions=item.partitions, cause=_cause_of(item))
            for item in changed.items
        ]
        if changed.effect.released:
            rows.append(row(changed.name, detail=changed.release))
        attempt.report(changed, *rows)


def _cause_of(item: Item) -> Cause | None:
    step = item.step
    return Cause.of_text(cause_text(step), (step.message_id, step.partition)) if step and step.cause else None
