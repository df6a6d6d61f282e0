"""A timer function that runs twice at once, and then again, writes one summary for each warehouse."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from decimal import Decimal
from typing import NamedTuple

from ..context import Context
from ..database import Document
from ..evidence import Evidence
from ..messages import DAY
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import Scenario
from ..waiting import together, until_idle
from .stock import Stock

FUNCTION = "close_of_day"
CONTAINER = "warehouses"


class ClosedDay(NamedTuple):
    warehouse: str
    day: str
    movements: int
    came: Decimal
    left: Decimal


class DailyClose(Scenario):
    name = "Daily close (timer)"
    ledger_key = "days"

    def __init__(self, stock: Stock) -> None:
        quantities = defaultdict(list)
        for movement in stock.movements:
            quantities[movement.warehouse].append(movement.quantity)
        self.expected: Counter[ClosedDay] = Counter()
        for warehouse, moved in quantities.items():
            came = sum((quantity for quantity in moved if quantity > 0), Decimal())
            left = came - sum(moved)
            self.expected[ClosedDay(warehouse, DAY, len(moved), came, left)] = 1
        self.timer_runs = 0
        self.enabled = stock.enabled
        warehouses = counted(len(self.expected), "warehouse")
        self.description = f"The day is closed in {warehouses}, by two runs at once and by a third."

    async def run(self, context: Context) -> None:
        await context.stock_recorded.wait()
        for runs in (2, 1):
            await together(*(context.stack.host.run(FUNCTION) for _ in range(runs)))
            self.timer_runs += runs
            await until_idle(context.stack)  # Waiting for the summaries would make a lost one look like a stall.

    def check(self, evidence: Evidence) -> Report:
        found = _closed_days(evidence.documents[CONTAINER])
        lost, doubled = lost_and_doubled(self.expected, found)
        days = len(self.expected)
        rows = [
            Row("days closed, one a warehouse", found.total(), days, key="closed"),
            Row("with the sums of what moved", days - lost, days, key="right"),
        ]
        sent = self.timer_runs * days  # Each run closes every warehouse.
        summary = Summary(sent, sent - found.total(), None, lost, doubled)
        return Report("read from the summaries of days", rows, summary, {"expected": days})


def _closed_days(documents: Iterable[Document]) -> Counter[ClosedDay]:
    return Counter(
        ClosedDay(
            warehouse=document.partition,
            day=document.content["warehouseDay"].partition("/")[0],
            movements=document.content["movements"],
            came=Decimal(document.content["came"]),
            left=Decimal(document.content["left"]),
        )
        for document in documents
        if document.kind == "closed-day"
    )
