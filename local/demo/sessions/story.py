"""Tells the steps of orders while the worker dies, and some of them again, and waits until nothing is left to do."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from typing import Self

from ..crash import Trap, hold_commit
from ..parameters import Parameters
from ..report import read_seconds
from ..stage import Balance, Stage
from ..summary import Counts
from .ledger import reckon, rows
from .plan import CONTAINER, QUEUE, Plan, Step, draw, outlook


class SessionStory:
    """Steps of orders: told, and proved."""

    name = "Order steps (sessions)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = len(plan.crashes)
        self.messages = len(plan.steps) + len(plan.late)

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story about orders of the run."""
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan)

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`."""
        for position, moment in self._plan.crashes.items():
            step = self._plan.steps[position]
            send = partial(_send, stage, [step])
            spring = partial(hold_commit, stage.stack.cosmos, moment, send, CONTAINER, step.order_id)
            await stage.kills.join(Trap(f"{self.name}: {moment} a commit", spring))
        await stage.orders_placed.wait()
        await _send(stage, self._plan.steps[self.kills :])
        await stage.bus.until_empty(QUEUE)
        await stage.bus.pass_detection_window()
        await _send(stage, self._plan.late)

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        async with asyncio.timeout(read_seconds(len(self._plan.steps))):
            queue = (await stage.stack.service_bus.statistics())[QUEUE]
            documents = await stage.documents(CONTAINER)
        ledger = reckon(self._plan, queue, documents)
        absorbed = queue.dropped_as_duplicate + queue.completed - ledger.processed
        counts = Counts(ledger.sent, absorbed, ledger.dead_lettered, ledger.lost, ledger.doubled)
        return Balance(
            "read from sessions and database", rows(self._plan, ledger), {"sessions": asdict(ledger)}, counts
        )


async def _send(stage: Stage, steps: Sequence[Step]) -> None:
    for step in steps:
        await stage.bus.send(QUEUE, step.message_id, step.body, step.order_id)
