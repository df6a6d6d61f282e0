"""Closes the day on which everything moved: two runs at once, and another one after them."""

import asyncio
from collections import Counter
from dataclasses import asdict
from typing import Self

from ..database import read_documents
from ..parameters import Parameters
from ..report import read_seconds
from ..stage import Balance, Stage
from ..standstill import until
from ..stream.plan import draw
from ..summary import Counts
from ..words import counted
from .ledger import ClosedDay, expected_days, found_days, reckon, rows

FUNCTION = "close_of_day"
"""The timer's. The stack lets it rest, or its own hour could strike while movements are still on their way."""
CONTAINER = "warehouses"
"""Where summaries are."""


class DaysStory:
    """The close of day: told, and proved."""

    name = "Daily close (timer)"

    def __init__(self, expected: Counter[ClosedDay]) -> None:
        self._expected = expected
        self._runs = 0
        self.kills = 0
        self.messages = 0

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story about the movements of the whole run."""
        size = asdict(parameters)
        del size["orders"]
        return cls(expected_days(draw(**size).events()))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        if not self._expected:
            return ""
        return f"The day is closed in {counted(len(self._expected), 'warehouse')}, by two runs at once and by a third."

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`."""
        await stage.stock_recorded.wait()

        async def closed() -> int:
            return found_days(await read_documents(stage.database, stage.topology, CONTAINER)).total()

        for runs in (2, 1):
            await asyncio.gather(*(stage.stack.host.run(FUNCTION) for _ in range(runs)))
            self._runs += runs
            await until(closed, lambda now: now >= len(self._expected))

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        async with asyncio.timeout(read_seconds(self._expected.total())):
            documents = await stage.documents(CONTAINER)
        ledger = reckon(self._expected, found_days(documents))
        sent = self._runs * ledger.expected  # each run closes every warehouse; a timer has nowhere to reject to
        counts = Counts(sent, sent - ledger.closed, None, ledger.expected - ledger.right, ledger.closed - ledger.right)
        return Balance("read from the summaries of days", rows(ledger), {"days": asdict(ledger)}, counts)
