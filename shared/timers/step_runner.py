"""Passes one step to the timer's consumer, and decides which state its outcome leaves it in."""

from datetime import timedelta
from traceback import walk_tb
from typing import Any, cast

from ..idempotency import Busy, IdempotentConsumer, Occurrence, Reason, Rejected, TransientFailure
from ..idempotency.diagnostics.code_locations import innermost_own_line
from ..idempotency.diagnostics.description import Code, Description, joined
from ..idempotency.errors import HandlerTimeout
from .cursor import Cursor
from .firing import RETRY_BUDGET, OccurrenceRejected, raise_unless_finished
from .partitions import Partitions
from .progress import marker_of
from .record import MAX_CAUSE, Record, State, Step
from .slots import Result

GONE = Description(
    "Its partition no longer matches for_each=. Restore the document or the filter and retry it, or skip it.",
    Code.PARTITION_GONE,
)
_TOO_OLD = "It began longer ago than markers are kept, so it may have been done."
_OTHER_KIND = "It began before for_each= was added or removed. Undo that change, or skip the step."
_STEP_RETRY_BUDGET = 5.0
"""The seconds for which one of many partitions is retried within a run, while it keeps the others from its slot."""
_UNFINISHED_CALLS = (Reason.UNCERTAIN, Reason.UNACCOUNTED)


class StepRunner:
    """Runs the steps of one invocation, and keeps the first failure and the first rejection."""

    def __init__(
        self,
        consumer: IdempotentConsumer[Any],
        partitions: Partitions,
        *,
        retention: timedelta,
        catch_up: bool,
        started: float,
    ) -> None:
        """`started` is the invocation's start on the clock's monotonic scale."""
        self.failure: Exception | None = None
        self.rejection: OccurrenceRejected | None = None

        self._consumer = consumer
        self._partitions = partitions
        self._retention = retention
        self._catch_up = catch_up
        self._started = started

    async def run(self, record: Record, step: Step) -> Result:
        if bool(step.partition) != bool(self._partitions.where):
            return Result(step, State.HELD, _OTHER_KIND)
        if step.tries > 1 and self._consumer.clock.now() - step.began > self._retention:
            return Result(step, State.HELD, _TOO_OLD)

        try:
            if await self._partitions.is_gone(step.partition):
                return await self._without_partition(record, step)
            return await self._consume(step, cast(Cursor, record.head.cursor))
        except Exception as error:  # noqa: BLE001 - a firing raises it once the other steps have run
            self.failure = self.failure or error
            return _failed(step, error)

    async def _consume(self, step: Step, cursor: Cursor) -> Result:
        # Up to release 0.16.0, a poll ran without a record. A redelivery's marker is read before the handler runs.
        may_have_run = not self._catch_up and step.due < cursor.since
        attempt = step.tries + 1 if may_have_run else step.tries

        occurrence = Occurrence(self._consumer.name, step.due, step.partition)
        delivery = occurrence.delivery(attempt=attempt, zone=cursor.zone_of(step.due))

        retry_budget = _STEP_RETRY_BUDGET if step.partition else RETRY_BUDGET
        outcome = await self._consumer.consume(delivery, retry_budget=retry_budget, started=self._started)
        if isinstance(outcome, Busy) and step.description.code is Code.CRASHED:
            self.failure = self.failure or TransientFailure(outcome.description)
            return Result(step, State.CRASHED)
        if not isinstance(outcome, Rejected):
            raise_unless_finished(outcome)
            return Result(step, None)

        cause = joined(f"{outcome.reason}: ", outcome.description)
        self.rejection = self.rejection or OccurrenceRejected(str(cause))
        return Result(step, State.FAILING if outcome.reason in _UNFINISHED_CALLS else State.REJECTED, cause)

    async def _without_partition(self, record: Record, step: Step) -> Result:
        """List a step that was tried, and those behind it. The handler does not run, as the partition may be erased."""
        codes = (other.description.code for other in record.steps_in(step.partition))
        is_owed = step.tries > 1 or Code.PARTITION_GONE in codes
        if not (is_owed and self._catch_up):
            return Result(step, None)

        marker = await marker_of(self._consumer, step)  # The step may have committed just before a crash.
        has_committed = marker is not None and marker.claim is None
        return Result(step, None) if has_committed else Result(step, State.REJECTED, GONE)


def _failed(step: Step, error: Exception) -> Result:
    """The text of an unexpected exception is left out, because it may quote a document."""
    kind = type(error).__name__
    if isinstance(error, TransientFailure | HandlerTimeout):
        code = Code.TIMED_OUT if isinstance(error, HandlerTimeout) else Code.OTHER
        return Result(step, State.FAILING, Description(f"{kind}: {error}", code))

    place = innermost_own_line(list(walk_tb(error.__traceback__))) or ""
    return Result(step, State.FAILING, kind, place[-MAX_CAUSE:])
