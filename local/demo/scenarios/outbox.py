"""Every order and customer is published once, although the relay dies and Service Bus is unreachable for a while."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from functools import partial

from ..context import Context
from ..database import Document, Effect, count_kinds
from ..evidence import Evidence
from ..kills import until_commit_held, until_held
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import Scenario
from .http_orders import stored_http_orders
from .orders import Orders

TOPIC = "order-events"
HUB = "customer-events"
SUBSCRIBERS = {"notify_customer": "notification", "charge_payment": "payment"}
"""The consumers of the topic, and the kind of document that each writes for an order."""
MESSAGES_PER_ORDER = 2
"""One says that it was placed. The other, which has no subscriber, says that it was paid or declined."""
OUTAGE_SECONDS = 1.0
"""Two polls of the change feed, so that the relay fails to send; shorter than the first retry delay of receivers."""


class Outbox(Scenario):
    name = "Published events (outbox)"
    ledger_key = "outbox"

    def __init__(self, parameters: Parameters, orders: Orders) -> None:
        self.all_orders = orders.orders
        self.customers = orders.customers
        self.kills = min(1, parameters.crashes)
        self.messages = len(orders.for_outbox)
        self.undisturbed = list(orders.for_outbox)
        """The orders that are fully processed before the first kill."""
        self.order_in_outage = self.undisturbed.pop(self.messages // 2)
        if self.kills:
            self.order_in_kill = self.undisturbed.pop(1)
        crash = " 1 crash between sending and marking as sent;" if self.kills else ""
        self.description = (
            f"{self.messages} more orders, each published to {len(SUBSCRIBERS)} other consumers;{crash}\n"
            "the broker is briefly unreachable."
        )

    async def run(self, context: Context) -> None:
        await context.bus.send(*(order.message() for order in self.undisturbed))
        if self.kills:
            await context.until_drained()  # The holds of other scenarios must catch no commit of these orders.
            await context.kills.join(
                f"{self.name}: sent, but not yet marked as sent", partial(self._hold_mark, context)
            )
        await context.charge_held.wait()
        await self._commit_during_outage(context)

    async def _hold_mark(self, context: Context) -> None:
        """Let the order's commit pass, and hold the relay's write that marks its message as sent."""
        cosmos = context.stack.cosmos
        order = self.order_in_kill
        fault = partial(cosmos.fault, operation="Batch", container="orders", partition_key=order.id)
        await fault(delay_ms=1)
        await fault(hold=True, drop=True, times=None)
        await context.bus.send(order.message())

        # The subscribers commit in the same partition, and can be first. If the worker were killed then, the relay's
        # write could reach the database after the fault has been cleared.
        await until_held(cosmos, 1, lambda held: order.id in held["partition_key"] and "sentAt" in held["fields"])

    async def _commit_during_outage(self, context: Context) -> None:
        cosmos = context.stack.cosmos
        order = self.order_in_outage
        await cosmos.fault(operation="Batch", container="orders", partition_key=order.id, hold=True)
        await context.bus.send(order.message())
        await until_commit_held(cosmos, "orders", order.id)
        async with context.bus.outage():
            await cosmos.release()
            await asyncio.sleep(OUTAGE_SECONDS)
            unsent = counted(await context.unsent(), "message")
        context.progress.say(f"Service Bus was unreachable for {OUTAGE_SECONDS:g} s; {unsent} waited in the outbox.")

    def check(self, evidence: Evidence) -> Report:
        order_ids = [order.id for order in self.all_orders] + [each.partition for each in stored_http_orders(evidence)]
        expected = Counter(self._expected_effects(order_ids))
        documents = [
            document
            for document in evidence.documents["orders"] + evidence.documents["customers"]
            # Consumers that the app's owner has added may publish to destinations of their own.
            if document.kind != "outbox" or document.content.get("destination") in (TOPIC, HUB)
        ]
        found = Counter(effect for document in documents for effect in _effects_of(document))
        # Events with the same message id count once, because their consumers can deduplicate them.
        found.update(Effect("event", key) for key, _ in set(evidence.customer_events))
        lost, doubled = lost_and_doubled(expected, found)

        staged = [document.content for document in documents if document.kind == "outbox"]
        expected_staged = count_kinds(expected)["outbox"]
        sent = sum("sentAt" in message for message in staged)
        parked = sum("parked" in message for message in staged)
        topic = evidence.topics[TOPIC]
        received = topic.sent + len(evidence.customer_events)
        sent_again = received - sent
        markers = Counter(effect.content for effect in found.elements() if effect.kind == "marker")
        consumed = {name: markers[name] for name in SUBSCRIBERS}
        rows = [
            Row("published with their commit", len(staged), expected_staged, key="staged"),
            Row("sent", sent, expected_staged, key="sent"),
            Row("sent again", sent_again, key="sent_again"),
            Row("dropped by the broker", topic.dropped_as_duplicate, key="dropped_by_broker"),
            Row("parked", parked, 0, key="parked"),
            Row("unsent", len(staged) - sent - parked, 0, key="unsent"),
            *(Row(f"processed by {name}", count, len(order_ids)) for name, count in consumed.items()),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        errors = []
        if self.kills and sent_again <= 0:
            errors.append("the relay died before it marked what it had sent, but nothing was sent again")
        summary = Summary(received, sent_again, parked, lost, doubled)
        return Report("read from outbox, topic and hub", rows, summary, {"consumed": consumed}, errors)

    def _expected_effects(self, order_ids: list[str]) -> Iterator[Effect]:
        for order_id in order_ids:
            yield from [Effect("outbox", order_id, TOPIC)] * MESSAGES_PER_ORDER
            for consumer, kind in SUBSCRIBERS.items():
                yield Effect("marker", order_id, consumer)
                yield Effect(kind, order_id)
        for customer in self.customers:
            yield Effect("outbox", customer.id, HUB)
            yield Effect("event", customer.id)


def _effects_of(document: Document) -> Iterator[Effect]:
    if document.kind == "outbox":
        yield Effect("outbox", document.partition, str(document.content.get("destination")))
    elif document.kind in SUBSCRIBERS.values():
        yield Effect(document.kind, document.partition)
    elif document.marker.get("consumer") in SUBSCRIBERS and not document.marker.get("claim"):
        yield Effect("marker", document.partition, document.marker["consumer"])
