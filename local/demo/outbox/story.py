"""Places orders while the relay dies and the broker is cut off, and waits until everybody knows of every order."""

import asyncio
from dataclasses import asdict
from functools import partial
from typing import Self

from ..backlog import unsent, until_drained
from ..crash import Trap, until_commit_held
from ..orders.entities import Order
from ..orders.story import place
from ..parameters import Parameters
from ..stage import Balance, Stage
from ..summary import Counts
from ..words import counted
from .evidence import gather_evidence
from .ledger import faults, reckon, rows
from .plan import Plan, draw, outlook, with_orders_over_http

CUT_SECONDS = 1.0
"""Two polls of the change feed, so that the relay fails to send; shorter than the first retry delay of receivers."""


class OutboxStory:
    """What was published: told, and proved."""

    name = "Published events (outbox)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = int(plan.dies_at is not None)
        self.messages = len(plan.orders)

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story of this size, about the orders of the whole run."""
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan)

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`."""
        await place(stage, *self._plan.undisturbed)
        if self._plan.dies_at is not None:
            await until_drained(stage)  # the traps of HTTP orders and sessions must catch no commit of these orders
            spring = partial(_hold_mark, stage, self._plan.orders[self._plan.dies_at])
            await stage.kills.join(Trap(f"{self.name}: sent, but not yet marked as sent", spring))
        await stage.charge_held.wait()
        await _cut_off_broker(stage, self._plan.orders[self._plan.cut_at])

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        evidence = await gather_evidence(stage, self._plan.effects.total())
        plan = with_orders_over_http(self._plan, evidence.documents)
        ledger = reckon(plan, evidence)
        counts = Counts(ledger.sent + ledger.sent_again, ledger.sent_again, ledger.parked, ledger.lost, ledger.doubled)
        return Balance(
            "read from outbox, topic and hub",
            rows(plan, ledger),
            {"outbox": asdict(ledger)},
            counts,
            faults(plan, ledger),
        )


async def _hold_mark(stage: Stage, order: Order) -> None:
    """Whatever is written to the order's partition after its commit waits: the mark, which dies with the worker."""
    database = stage.stack.cosmos
    fault = partial(database.fault, operation="Batch", container="orders", partition_key=order.order_id)
    await fault(delay_ms=1)  # the commit itself goes through
    await fault(hold=True, drop=True, times=None)
    await place(stage, order)
    await until_commit_held(database, "orders", order.order_id)


async def _cut_off_broker(stage: Stage, order: Order) -> None:
    """From the moment of the commit on, for a while: its message cannot be sent."""
    database = stage.stack.cosmos
    await database.fault(operation="Batch", container="orders", partition_key=order.order_id, hold=True)
    await place(stage, order)
    await until_commit_held(database, "orders", order.order_id)
    async with stage.bus.outage():
        await database.release()
        await asyncio.sleep(CUT_SECONDS)
        waiting = counted(await unsent(stage), "message")
    stage.progress.say(f"Service Bus was unreachable for {CUT_SECONDS:g} s; {waiting} waited in the outbox.")
