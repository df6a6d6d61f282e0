"""The close of day: one summary for each warehouse and day, corrected when movements are recorded late."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Self

from ..app import IdempotentBlueprint
from ..idempotency import Delivery, IndexedStore, Malformed, Occurrence, UnitOfWork
from .entities import stock, warehouses
from .messages import ID

WAREHOUSE_DAY = "warehouseDay"
"""The member by which movements and summaries are found, of whatever partition."""
SCHEDULE = "end-of-day"
"""Due at midnight, UTC, for each warehouse in which something moved on the day before."""
CORRECTION = "correction"
"""Indexed field of a late movement, and of the record of the correction that counted it."""
_CORRECTIONS = "end-of-day-correction"
_HOUR_FORMAT = "%Y-%m-%dT%H"
_VISIBLE_WITHIN = timedelta(minutes=10)
"""From a handler's start until every reader sees its commit, with room for clock skew."""
_DAY = timedelta(days=1)
_STRAGGLERS = timedelta(hours=1)
"""After a day's end its movements may still be on their way. What comes later than that causes a correction."""

blueprint = IdempotentBlueprint()


@dataclass(frozen=True, slots=True)
class WarehouseDay:
    """A warehouse on one day."""

    day: date
    """In UTC."""
    warehouse: str
    """Which."""
    corrected_at: datetime | None = None
    """The full hour at which a correction is due; None for the first summary."""

    def __str__(self) -> str:
        """The member's value: sorted by days first, and unlike a date, which a reader might rewrite."""
        return f"{self.day.isoformat()}/{self.warehouse}"

    @property
    def summary_id(self) -> str:
        """There is one summary for each warehouse and day."""
        return f"closed-{self.day.isoformat()}"

    @property
    def correction(self) -> str | None:
        """The value of `CORRECTION`: sorted by the hour at which it is due."""
        return f"{self.corrected_at:{_HOUR_FORMAT}}/{self}" if self.corrected_at else None

    @property
    def proof_id(self) -> str:
        """The document that shows this closing, or this correction, to be done."""
        return f"correction-{self.day}-at-{self.corrected_at:{_HOUR_FORMAT}}" if self.corrected_at else self.summary_id

    def fields(self, recorded_at: datetime | None) -> dict[str, str]:
        """A movement's indexed fields. One that the day's summary may miss names the correction that will count it."""
        fields = {WAREHOUSE_DAY: str(self)}
        if recorded_at and (recorded_at + _VISIBLE_WITHIN - _STRAGGLERS).date() > self.day:
            fields[CORRECTION] = f"{recorded_at + _VISIBLE_WITHIN + timedelta(hours=1):{_HOUR_FORMAT}}/{self}"
        return fields

    @classmethod
    def read(cls, text: str) -> Self:
        """What `str()` wrote."""
        day, _, warehouse = text.partition("/")
        return cls(date.fromisoformat(day), warehouse)

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        """The day whose end was due. Raises a `Rejection` for a message that is none."""
        over = Occurrence.of(delivery)
        if over.schedule == _CORRECTIONS:
            return replace(cls.read(over.step), corrected_at=over.due)
        if not ID.match(over.step):
            raise Malformed("The message id names no usable warehouse.")
        return cls((over.due - _DAY).date(), over.step)

    @property
    def over(self) -> Occurrence:
        """The end of the day, as a thing to be done once."""
        return Occurrence(SCHEDULE, datetime.combine(self.day, time(), UTC) + _DAY, self.warehouse)


def warehouse_of(delivery: Delivery) -> str:
    """The partition of a summary."""
    return WarehouseDay.from_delivery(delivery).warehouse


def summary_id(delivery: Delivery) -> str:
    """The id of a summary, or of the record of a correction. Each is its own marker, which never expires."""
    return WarehouseDay.from_delivery(delivery).proof_id


@dataclass(frozen=True, slots=True)
class Days:
    """Days to be closed, and how: over the movements of all articles."""

    movements: IndexedStore
    """Where movements are."""
    summaries: IndexedStore
    """Where summaries are."""

    async def due(self, now: datetime) -> AsyncGenerator[Occurrence]:
        """Every day and warehouse to be closed, oldest first, from the last that was closed on: whoever missed some,
        or died in the middle, goes on there. Then the corrections, in the same way."""
        today = (now - _STRAGGLERS).astimezone(UTC).date().isoformat()
        last = await self.summaries.highest(WAREHOUSE_DAY) or ""
        while following := await self.movements.lowest(WAREHOUSE_DAY, above=last, below=today):
            yield WarehouseDay.read(following).over
            last = following
        next_hour = f"{now.astimezone(UTC) + timedelta(hours=1):{_HOUR_FORMAT}}"
        last = await self.summaries.highest(CORRECTION) or ""
        while following := await self.movements.lowest(CORRECTION, above=last, below=next_hour):
            hour, _, day = following.partition("/")
            yield Occurrence(_CORRECTIONS, datetime.strptime(hour, _HOUR_FORMAT).replace(tzinfo=UTC), day)
            last = following

    async def close_of_day(self, closed: WarehouseDay, work: UnitOfWork) -> dict[str, Any]:
        """Add up what came and what left. A correction keeps the figures that it replaces."""
        before = await work.get(closed.summary_id) if closed.correction else None
        moved, came, left = 0, Decimal(0), Decimal(0)
        async for movement in self.movements.having(WAREHOUSE_DAY, str(closed)):
            quantity = Decimal(movement.body["quantity"])
            moved, came, left = moved + 1, came + max(quantity, Decimal(0)), left + max(-quantity, Decimal(0))
        summary = {"movements": moved, "came": format(came, "f"), "left": format(left, "f")}
        names = {"id": closed.summary_id, "type": "closed-day", "warehouse": closed.warehouse}
        (work.replace if before else work.create)({**names, WAREHOUSE_DAY: str(closed), **summary})
        if closed.correction:
            change = {"before": before and {name: before[name] for name in summary}, "after": summary}
            work.create({"id": closed.proof_id, "type": "correction", CORRECTION: closed.correction, **change})
        return {"warehouse": closed.warehouse, "day": closed.day.isoformat(), **summary}


def _days() -> Days:
    return Days(movements=stock.store, summaries=warehouses.store)


# Hourly, although there is work once a day: a failed run is retried an hour later.
@blueprint.on_timer(
    "0 0 * * * *",
    name="close_of_day",
    due=lambda now: _days().due(now),
    container=warehouses,
    partition=warehouse_of,
    entity_id=summary_id,
    parse=WarehouseDay.from_delivery,
)
async def close_of_day(closed: WarehouseDay, work: UnitOfWork) -> dict[str, Any]:
    """Summarise one warehouse's day."""
    return await _days().close_of_day(closed, work)
