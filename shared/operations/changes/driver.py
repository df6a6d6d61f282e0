"""Previews a change, and applies it as it was previewed.

A change has one `run`, which selects its items and reports on each. Without an audit trail, that is the preview. Time
passes before the operator confirms, so `apply` repeats the dry run, and goes ahead only if the preview is still true.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from ..audit.earlier_try import FINISHED_EARLIER
from ..audit.trail import Audit
from ..environment.app_code import AppCode
from ..environment.services import Services
from ..errors import Gaps, InvalidRequest, ServiceUnavailable
from ..failed_messages.grouping import Cause, count_causes
from ..next_steps import Step
from ..risks import RiskKind, Risks
from ..shown import Outdated, Shown, Versioned, require_as_shown, versions_of


@dataclass(frozen=True, slots=True)
class Row:
    """What a change did, or would do, to one item, in the same form for every kind of item."""

    name: str
    outcome: str
    detail: str
    changes: bool = True
    diff: Sequence[str] = ()
    next_step: Step | None = None
    partitions: Sequence[str] = ()
    message_id: str | None = None
    remarks: Sequence[str] = ()
    """The item's risks and open calls. If another appears after the preview, the operator is asked again."""
    cause: Cause | None = None


@dataclass(frozen=True, slots=True)
class Preview:
    """What an operator was shown. An empty one allows no change."""

    versions: Shown = field(default_factory=dict)
    changes: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The remarks on each item that would change, by its name."""
    left_out: int = 0
    at: float = field(default_factory=time.time)

    def require_true(self, rows: Sequence[Row]) -> None:
        """Raise `Outdated` if a later dry run has found more. An item that has gone makes no difference."""
        for row in rows:
            if row.name not in self.changes:
                if row.changes:
                    raise Outdated("would now be changed too.", name=row.name)
            elif not set(row.remarks) <= set(self.changes[row.name]):
                raise Outdated("has a new risk or warning.", name=row.name)


@dataclass(slots=True)
class Attempt[Result]:
    """One run of a change: what it may do, and what it has done so far."""

    services: Services
    risks: Risks
    audit: Audit | None = None
    """None makes this a dry run."""
    confirmed: Preview | None = None
    """None if nothing was shown, as for a script."""
    on_result: Callable[[Result], None] = lambda _: None
    on_progress: Callable[[int, int], None] = lambda *_: None

    results: list[Result] = field(default_factory=list)
    rows: list[Row] = field(default_factory=list)
    summary: str = ""
    """Replaces the count of the rows, if a row can stand for several items."""
    gaps: Gaps = field(default_factory=Gaps)
    seen: dict[str, str] = field(default_factory=dict)
    """The versions of the selected items."""
    progress: tuple[int, int] | None = None
    """The numbers of finished messages and of all messages, if the change counts them."""
    name_count: int = 0
    """How many names have selected the items. Several can select the same one."""
    left_out: int = 0
    """How many more items the selection has, or may have, than one run covers."""
    is_unfinished: bool = False
    """Whether an item was out of reach, so that another try may change it."""
    error: InvalidRequest | ServiceUnavailable | None = None
    outdated: str = ""
    """Why nothing was changed, and a new preview is needed."""

    @property
    def shown(self) -> Shown | None:
        return self.confirmed.versions if self.confirmed else None

    @property
    def causes(self) -> Sequence[tuple[int, str]]:
        """Count the different causes, because a filter can match more than one."""
        return count_causes(row.cause for row in self.rows if row.cause)

    def as_preview(self) -> Preview:
        return Preview(self.seen, {row.name: row.remarks for row in self.rows if row.changes}, self.left_out)

    def select(self, items: Sequence[Versioned]) -> None:
        """Declare the items before changing any. Raises `Outdated` unless each is as it was confirmed."""
        require_as_shown(items, self.shown)
        self.seen |= versions_of(items)

    def label(self, outcome: str) -> str:
        return outcome if self.audit else f"would be {outcome}"

    def report(self, result: Result, *rows: Row) -> None:
        self.results.append(result)
        self.rows += rows
        self.on_result(result)

    def report_finished(self, sentences: Mapping[str, str]) -> None:
        """Account for the names that select nothing, because an earlier try has finished their items."""
        self.rows += [Row(name, FINISHED_EARLIER, sentence, changes=False) for name, sentence in sentences.items()]

    def advance(self, finished: int, total: int) -> None:
        self.progress = finished, total
        self.on_progress(finished, total)


class Change[Result](Protocol):
    async def run(self, attempt: Attempt[Result]) -> None:
        """Select the items, and change each unless this is a dry run."""


async def preview[Result](change: Change[Result], services: Services, accepted: frozenset[RiskKind]) -> Attempt[Result]:
    attempt = Attempt[Result](services, Risks(accepted))
    await apply(change, attempt)
    return attempt


async def apply[Result](change: Change[Result], attempt: Attempt[Result]) -> None:
    """Run the change. After a failure, `attempt` has the error, and the results up to that point."""
    try:
        if attempt.confirmed:
            present = Attempt[Result](attempt.services, Risks(attempt.risks.accepted), confirmed=attempt.confirmed)
            await change.run(present)
            attempt.confirmed.require_true(present.rows)
        await change.run(attempt)
    except (InvalidRequest, ServiceUnavailable) as error:
        if attempt.confirmed and isinstance(error, Outdated) and not attempt.results:
            attempt.outdated = f"{error.text} Nothing was changed, and this is the new preview."
        else:
            attempt.error = error
    AppCode.current().report(attempt.gaps)
