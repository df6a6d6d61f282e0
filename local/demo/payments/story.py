"""Places orders while a worker dies as it charges them, and while the provider charges and does not answer."""

import asyncio
from dataclasses import asdict
from functools import partial
from typing import Self

from ..crash import Trap, Turn, until_held
from ..orders.story import place
from ..parameters import Parameters
from ..report import read_seconds
from ..stage import Balance, Stage
from ..standstill import until
from ..summary import Counts
from .ledger import Evidence, reckon, rows
from .plan import Plan, draw, outlook, with_orders_over_http

SUBSCRIPTION = "order-events/payments"
"""From where they are charged."""
CONTAINER = "orders"
"""Where receipts lie."""


class PaymentStory:
    """What was charged: told, and proved."""

    name = "Payments (external calls)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = int(bool(plan.dies_on))
        self.messages = len(plan.dies_on) + len(plan.placed)

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story about the orders of the whole run."""
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan)

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`."""
        if self._plan.dies_on:
            spring = partial(self._hold_charges, stage)
            await stage.kills.join(Trap(f"{self.name}: before, during and after a charge", spring, Turn.RELAYED))
        await stage.kills.finished.wait()
        await stage.stack.payments.fault(order_id=self._plan.placed[-1].order_id, when="after", hold=True)
        await place(stage, *self._plan.placed)

        async def look() -> dict[str, int]:
            """The charge queues behind the orders of all kills, so any progress with those extends the wait."""
            completed = sum(each.completed for each in (await stage.stack.service_bus.statistics()).values())
            held = len(await stage.stack.payments.holds())
            return {"charges held": held} if held else {"messages completed": completed}

        await until(look, lambda now: "charges held" in now)
        stage.progress.say("The payment provider charged an order and withholds its response.")
        stage.charge_held.set()
        await stage.bus.recovered.wait()
        await stage.bus.until_empty(SUBSCRIPTION)
        await stage.stack.payments.release()

    async def _hold_charges(self, stage: Stage) -> None:
        """The provider has all of them in hand then: one it forgets, one it charges later, one it has charged."""
        provider = stage.stack.payments
        before, during, after = self._plan.dies_on
        await provider.fault(order_id=before.order_id, hold=True, drop=True)
        await provider.fault(order_id=during.order_id, hold=True)
        await provider.fault(order_id=after.order_id, hold=True, when="after")
        await place(stage, *self._plan.dies_on)
        await until_held(provider, len(self._plan.dies_on))

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        async with asyncio.timeout(read_seconds(self._plan.results.total())):
            books = await stage.stack.payments.books()
            documents = await stage.documents(CONTAINER)
        plan = with_orders_over_http(self._plan, documents)
        ledger = reckon(plan, Evidence(books, documents))
        queue = (await stage.stack.service_bus.statistics())[SUBSCRIPTION]
        redelivered = queue.deliveries - len(books) - queue.dead_lettered
        counts = Counts(queue.sent, redelivered, queue.dead_lettered, ledger.lost, ledger.charged_twice)
        return Balance("read from the provider's books", rows(plan, ledger), {"payments": asdict(ledger)}, counts)
