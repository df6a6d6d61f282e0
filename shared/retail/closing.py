"""Runs a timer that writes one summary of stock movements for each warehouse and day (the close of day).

A movement that is recorded too late for its day's summary causes a correction, which computes the summary again.
"""

from collections.abc import AsyncGenerator
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, Malformed, Occurrence, UnitOfWork
from .entities import stock, warehouses
from .messages import ID
from .queries import Queries

WAREHOUSE_DAY = "warehouseDay"
"""The name of an indexed field, used to find a day's stock movements and summaries across partitions.

The field's value is `<day>/<warehouse>`.
"""
SCHEDULE = "end-of-day"
"""The name of the schedule for daily summaries.

A summary is due at midnight UTC for each warehouse that had stock movements on the day before.
"""
CORRECTION = "correction"
"""The indexed field that is set on a stock movement that was recorded too late to be included in its daily summary.

Its value is `<hour>/<day>/<warehouse>`: at that hour, the summary of that day and warehouse is recomputed. The document
that records the recomputation gets the same value.
"""
_CORRECTION_SCHEDULE = "end-of-day-correction"
_HOUR_FORMAT = "%Y-%m-%dT%H"
_VISIBLE_WITHIN = timedelta(minutes=10)
"""The longest expected time from a handler's start until every reader sees its commit, including clock skew."""
_DAY = timedelta(days=1)
_GRACE_PERIOD = timedelta(hours=1)
"""How long after midnight the daily summary is computed, so that it includes stock movements that arrive a little late.

If a movement arrives even later, the summary is recomputed.
"""

blueprint = IdempotentBlueprint()
queries = blueprint.dependency(Queries, close=Queries.close)


@dataclass(frozen=True, slots=True)
class WarehouseDay:
    """Identifies the summary of one warehouse on one day, or a correction of that summary."""

    day: date
    """The date in UTC."""
    warehouse: str
    corrected_at: datetime | None = None
    """The time, on the hour, at which the summary is to be recomputed, or None if it is computed for the first time."""

    def __str__(self) -> str:
        """Return the value of the `warehouseDay` field.

        The day comes first so that values sort by day. With the warehouse appended, a JSON parser cannot mistake the
        value for a date and reformat it.
        """
        return f"{self.day.isoformat()}/{self.warehouse}"

    @property
    def summary_id(self) -> str:
        """The summary's document id. It omits the warehouse, which is the partition key."""
        return f"closed-{self.day.isoformat()}"

    @property
    def correction(self) -> str | None:
        """The value of the `correction` index field, or None if the summary is being computed for the first time.

        The value starts with the hour at which the summary is to be recomputed, so that values sort by that time.
        """
        return f"{self.corrected_at:{_HOUR_FORMAT}}/{self}" if self.corrected_at else None

    @property
    def proof_id(self) -> str:
        """The id of the document that serves as the deduplication marker.

        This is the summary itself or, when the summary is recomputed, the document that records the recomputation.
        """
        return f"correction-{self.day}-at-{self.corrected_at:{_HOUR_FORMAT}}" if self.corrected_at else self.summary_id

    def fields(self, recorded_at: datetime | None) -> dict[str, str]:
        """Return the indexed fields for a movement of this warehouse and day.

        If the movement is recorded so late that the summary may miss it, it also gets a `correction` field. That field
        schedules a recomputation of the summary for the first full hour at which queries are sure to find the movement.
        """
        fields = {WAREHOUSE_DAY: str(self)}
        if recorded_at and (recorded_at + _VISIBLE_WITHIN - _GRACE_PERIOD).date() > self.day:
            fields[CORRECTION] = f"{recorded_at + _VISIBLE_WITHIN + timedelta(hours=1):{_HOUR_FORMAT}}/{self}"
        return fields

    @classmethod
    def read(cls, text: str) -> Self:
        """Parse a value of the `warehouseDay` field. This is the inverse of `str()`."""
        day, _, warehouse = text.partition("/")
        return cls(date.fromisoformat(day), warehouse)

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """Return the warehouse and day that a timer run must summarize or correct.

        Raises a `Rejection` if `delivery` does not come from a timer.
        """
        occurrence = Occurrence.of(delivery)
        if occurrence.schedule == _CORRECTION_SCHEDULE:
            return replace(cls.read(occurrence.step), corrected_at=occurrence.due)
        if not ID.match(occurrence.step):
            raise Malformed("The message id names no usable warehouse.")
        return cls((occurrence.due - _DAY).date(), occurrence.step)

    @property
    def over(self) -> Occurrence:
        """The scheduled run that writes the summary for this warehouse and day. It is due at the following midnight."""
        return Occurrence(SCHEDULE, datetime.combine(self.day, time(), UTC) + _DAY, self.warehouse)


def warehouse_of(delivery: Delivery) -> str:
    """Return the warehouse, which is the summary's partition key."""
    return WarehouseDay.from_delivery(delivery).warehouse


def summary_id(delivery: Delivery) -> str:
    """Return the id of the document that serves as the deduplication marker. That document never expires.

    It is the daily summary or, if the summary is being recomputed, the document that records the recomputation.
    """
    return WarehouseDay.from_delivery(delivery).proof_id


@dataclass(frozen=True, slots=True)
class Days:
    """Finds the days whose stock summary is missing or needs correcting, and computes it from the day's movements."""

    queries: Queries

    async def due(self, now: datetime) -> AsyncGenerator[Occurrence]:
        """Yield the summaries that are due, oldest first, and then the corrections that are due.

        The search resumes after the newest stored summary and correction, so it catches up after downtime or a crash.
        """
        today = (now - _GRACE_PERIOD).astimezone(UTC).date().isoformat()
        last = await self.queries.highest(warehouses, WAREHOUSE_DAY) or ""
        while following := await self.queries.lowest(stock, WAREHOUSE_DAY, above=last, below=today):
            yield WarehouseDay.read(following).over
            last = following
        next_hour = f"{now.astimezone(UTC) + timedelta(hours=1):{_HOUR_FORMAT}}"
        last = await self.queries.highest(warehouses, CORRECTION) or ""
        while following := await self.queries.lowest(stock, CORRECTION, above=last, below=next_hour):
            hour, _, day = following.partition("/")
            yield Occurrence(_CORRECTION_SCHEDULE, datetime.strptime(hour, _HOUR_FORMAT).replace(tzinfo=UTC), day)
            last = following

    async def close_of_day(self, closed: WarehouseDay, work: UnitOfWork) -> dict[str, Any]:
        """Add up the day's incoming and outgoing quantities, and write the summary.

        If the summary is being recomputed, also write a document with the old and new totals.
        """
        before = await work.get(closed.summary_id) if closed.correction else None
        count, incoming, outgoing = 0, Decimal(0), Decimal(0)
        async for movement in self.queries.having(stock, WAREHOUSE_DAY, str(closed)):
            quantity = Decimal(movement.body["quantity"])
            count, incoming, outgoing = (
                count + 1,
                incoming + max(quantity, Decimal(0)),
                outgoing + max(-quantity, Decimal(0)),
            )
        summary = {"movements": count, "came": format(incoming, "f"), "left": format(outgoing, "f")}
        names = {"id": closed.summary_id, "type": "closed-day", "warehouse": closed.warehouse}
        (work.replace if before else work.create)({**names, WAREHOUSE_DAY: str(closed), **summary})
        if closed.correction:
            change = {"before": before and {name: before[name] for name in summary}, "after": summary}
            work.create({"id": closed.proof_id, "type": "correction", CORRECTION: closed.correction, **change})
        return {"warehouse": closed.warehouse, "day": closed.day.isoformat(), **summary}


# The timer fires every hour, so that a failed run is retried, and an outdated summary recomputed, within the same day.
@blueprint.on_timer(
    "0 0 * * * *",
    name="close_of_day",
    due=lambda now: Days(queries.value).due(now),
    container=warehouses,
    partition=warehouse_of,
    entity_id=summary_id,
    parse=WarehouseDay.from_delivery,
)
async def close_of_day(closed: WarehouseDay, work: UnitOfWork) -> dict[str, Any]:
    """Write the summary of one warehouse's stock movements on one day."""
    return await Days(queries.value).close_of_day(closed, work)
