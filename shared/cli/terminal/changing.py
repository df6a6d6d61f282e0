"""Runs a change for a command: shows its preview if a person must be asked, and then applies it."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from ...operations.changes.driver import Attempt, Change, Preview, Row, apply, preview
from ...operations.errors import ServiceUnavailable
from ...operations.failed_messages.repair.results import remarks_on
from ...operations.message_ids import listed
from ...operations.text import tally
from .operating import Operator
from .progress import Bar

_ROWS_SHOWN = 50


async def carry_out[Result](
    operator: Operator,
    change: Change[Result],
    show: Callable[[Result], None] | None = None,
    interrupted: str = "Interrupted.",
) -> Attempt[Result]:
    """Apply a change, and `show` each result at once. If the preview is no longer true after the answer, ask again.

    An error is raised if there is nothing else to report, and is otherwise the first in the attempt's gaps.
    `interrupted` is the error for Ctrl-C. Its fields receive the numbers of finished and of all messages.
    """
    confirmed: Preview | None = None
    bar = Bar(0, transient=True)

    async def show_preview() -> None:
        nonlocal confirmed
        previewed = await preview(change, operator.services, operator.risks.accepted)
        if previewed.error:
            raise previewed.error
        _print_preview(operator, previewed)
        confirmed = previewed.as_preview()

    def on_result(result: Result) -> None:
        if show:
            bar.hide()
            show(result)

    while True:
        audit = await operator.begin_change(show_preview)
        attempt = Attempt(operator.services, operator.risks, audit, confirmed, on_result, bar.show)
        try:
            await apply(change, attempt)
        except asyncio.CancelledError:
            attempt.gaps.errors.insert(0, ServiceUnavailable(interrupted.format(*attempt.progress or (0, 0))))
        finally:
            bar.hide()
        if not attempt.outdated:
            break
        operator.out.note(attempt.outdated)

    if attempt.error:
        if not (attempt.results or attempt.progress or attempt.gaps.notes):
            raise attempt.error
        attempt.gaps.errors.insert(0, attempt.error)
    return attempt


def print_causes(operator: Operator, attempt: Attempt[Any]) -> None:
    for count, text in attempt.causes:
        operator.out.paragraph(f"{count:,} \N{MULTIPLICATION SIGN} ", text)


def print_rows(operator: Operator, rows: Sequence[Row], *, with_diffs: bool) -> None:
    for row in rows if with_diffs else ():
        for line in row.diff:
            operator.out.line(line)
    if rows:
        cells = [(row.name, listed(row.partitions), row.outcome, row.detail) for row in rows]
        operator.out.table(("name", "partition", "outcome", "detail"), cells, optional="partition")


def _print_preview(operator: Operator, previewed: Attempt[Any]) -> None:
    out = operator.out
    rows = sorted(previewed.rows, key=lambda row: not row.changes)
    named = [replace(row, name=f"{row.name} ({row.message_id})") if row.message_id else row for row in rows]
    print_rows(operator, named[:_ROWS_SHOWN], with_diffs=True)
    out.line(previewed.summary or f"Selected: {tally(Counter(row.outcome for row in rows)) or 'nothing'}.")

    print_causes(operator, previewed)
    for warning in (*map(str, previewed.gaps.errors), *previewed.gaps.warnings, *remarks_on(rows)):
        out.paragraph("Warning: ", warning)
    for note in previewed.gaps.notes:
        out.paragraph("Note: ", note)
