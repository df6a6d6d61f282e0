"""Every order is charged once, although a worker dies during charges and the provider withholds a response."""

from collections import Counter
from decimal import Decimal
from functools import partial
from typing import NamedTuple

from ..context import Context
from ..database import Document
from ..evidence import Evidence
from ..kills import Phase, until_held
from ..parameters import Parameters
from ..report import Report, Row, Summary
from ..scenario import Scenario
from ..waiting import until
from .http_orders import stored_http_orders
from .orders import Orders

SUBSCRIPTION = "order-events/payments"
CARD_LIMIT = Decimal(250)
"""The local payment provider declines larger amounts."""


class Charge(NamedTuple):
    order_id: str
    amount: str
    status: str


class Payments(Scenario):
    name = "Payments (external calls)"
    ledger_key = "payments"

    def __init__(self, parameters: Parameters, orders: Orders) -> None:
        self.all_orders = orders.orders
        *self.interrupted, self.unanswered = orders.for_payments
        self.kills = min(1, parameters.crashes)
        self.messages = len(orders.for_payments)
        crash = " 1 crash in the middle of three;" if self.kills else ""
        self.description = f"{self.messages} more orders to charge;{crash} 1 charge without a response."

    async def run(self, context: Context) -> None:
        provider = context.stack.payments
        if self.kills:
            hold = partial(self._hold_charges, context)
            await context.kills.join(f"{self.name}: before, during and after a charge", hold, Phase.RELAYED)
        else:
            await context.bus.send(*(order.message() for order in self.interrupted))
        await context.kills.finished.wait()
        await provider.fault(order_id=self.unanswered.id, when="after", hold=True)
        await context.bus.send(self.unanswered.message())

        async def progress() -> dict[str, int]:
            """The charge queues behind the orders of all kills, so any progress with those extends the wait."""
            entities = await context.stack.service_bus.statistics()
            completed = sum(each.completed for each in entities.values())
            held = len(await provider.holds())
            return {"charges held": held} if held else {"messages completed": completed}

        await until(progress, lambda now: "charges held" in now, "A charge has not reached the provider")
        context.progress.say("The payment provider charged an order and withholds its response.")
        context.charge_held.set()
        await context.bus.recovered.wait()
        await context.bus.until_empty(SUBSCRIPTION)
        await provider.release()

    async def _hold_charges(self, context: Context) -> None:
        """The provider will drop the first charge, make the second after the kill, and make the third before it."""
        provider = context.stack.payments
        before, during, after = self.interrupted
        await provider.fault(order_id=before.id, hold=True, drop=True)
        await provider.fault(order_id=during.id, hold=True)
        await provider.fault(order_id=after.id, hold=True, when="after")
        await context.bus.send(*(order.message() for order in self.interrupted))
        await until_held(provider, len(self.interrupted))

    def check(self, evidence: Evidence) -> Report:
        totals = {order.id: order.total for order in self.all_orders}
        totals |= {order.partition: Decimal(order.content["total"]) for order in stored_http_orders(evidence)}
        expected = Counter(
            Charge(order_id, str(total), "taken" if total <= CARD_LIMIT else "declined")
            for order_id, total in totals.items()
        )
        charges = Counter(Charge(each.order_id, each.amount, each.status) for each in evidence.charges)
        receipts = Counter(
            Charge(each.partition, str(each.content.get("amount")), str(each.content.get("status")))
            for each in evidence.of_kind("orders", "payment")
        )
        lost = len((expected - charges) | (expected - receipts))
        doubled = (charges - expected).total()

        statuses = Counter(charge.status for charge in charges)
        expected_statuses = Counter(charge.status for charge in expected)
        charged_orders = {charge.order_id for charge in charges}
        rows = [
            Row("orders in the provider's books", len(charged_orders), len(totals), key="orders"),
            Row("charged", statuses["taken"], expected_statuses["taken"], key="charged"),
            Row("declined", statuses["declined"], expected_statuses["declined"], key="declined"),
            Row("uncertain", sum(map(_is_uncertain, evidence.documents["orders"])), 0, key="uncertain"),
            Row("charged twice", doubled, 0, key="charged_twice"),
            Row("lost", lost, 0, key="lost"),
        ]
        queue = evidence.queues[SUBSCRIPTION]
        redelivered = queue.deliveries - charges.total() - queue.dead_lettered
        summary = Summary(queue.sent, redelivered, queue.dead_lettered, lost, doubled)
        return Report("read from the provider's books", rows, summary)


def _is_uncertain(document: Document) -> bool:
    """Whether an operator must find out if the order was charged."""
    claim = document.marker.get("claim")
    return bool(claim and claim["refusal"] and claim["refusal"]["reason"] == "Uncertain")
