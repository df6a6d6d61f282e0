"""The steps of orders, on a queue with sessions, are recorded once and in order, despite kills and late copies."""

from collections import Counter
from functools import partial
from itertools import batched
from math import ceil

from ..context import Context
from ..evidence import Evidence
from ..kills import hold_commit, moment_of
from ..messages import TIMESTAMP, Message, encode
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import Scenario
from .orders import Orders
from .outbox import Outbox

QUEUE = "order-steps"
STEPS = ("picked", "packed", "shipped")
SHIPPED_SHARE = 0.1
"""Of the orders that are placed after the first kill. The host opens a connection for each session."""
INTERLEAVED = 16
"""Orders whose steps are shuffled together: few enough that no session times out between its steps."""


class Sessions(Scenario):
    name = "Order steps (sessions)"
    ledger_key = "sessions"

    def __init__(self, parameters: Parameters, orders: Orders, outbox: Outbox) -> None:
        random = parameters.random()
        early = [order.id for order in outbox.undisturbed]  # No other order exists before the first kill.
        others = sorted({order.id for order in orders.orders} - set(early))
        later = random.sample(others, ceil(SHIPPED_SHARE * len(others)))
        self.order_ids = early + later

        turns = early * len(STEPS)
        self.kills = min(parameters.crashes, len(turns))
        for group in batched(later, INTERLEAVED, strict=False):
            turns += random.sample(group * len(STEPS), len(group) * len(STEPS))
        remaining = {order_id: iter(STEPS) for order_id in self.order_ids}
        self.steps = [_message(order_id, next(remaining[order_id])) for order_id in turns]
        self.late = random.sample(self.steps, round(parameters.duplicates * len(self.order_ids)))
        self.messages = len(self.steps) + len(self.late)
        self.description = (
            f"{len(self.order_ids)} orders picked, packed and shipped, in sessions; {len(self.late)} of"
            f" {len(self.steps)} steps sent again later; {counted(self.kills, 'crash', 'es')}."
        )

    async def run(self, context: Context) -> None:
        for kill, step in enumerate(self.steps[: self.kills]):
            moment = moment_of(kill)
            send = partial(context.bus.send, step)
            hold = partial(hold_commit, context.stack.cosmos, moment, send, "orders", step.session)
            await context.kills.join(f"{self.name}: {moment} a commit", hold)
        await context.orders_placed.wait()
        await context.bus.send(*self.steps[self.kills :])
        await context.bus.until_empty(QUEUE)
        await context.bus.pass_detection_window()
        await context.bus.send(*self.late)

    def check(self, evidence: Evidence) -> Report:
        histories = {
            order.partition: [entry["step"] for entry in order.content.get("steps", [])]
            for order in evidence.of_kind("orders", "order")
        }
        found = Counter((order_id, step) for order_id, steps in histories.items() for step in steps)
        expected = Counter((order_id, step) for order_id in self.order_ids for step in STEPS)
        lost, doubled = lost_and_doubled(expected, found)
        out_of_order = sum(steps != sorted(steps, key=STEPS.index) for steps in histories.values())

        queue = evidence.queues[QUEUE]
        rows = [
            Row("steps sent", queue.sent, self.messages, key="sent"),
            Row("deliveries", queue.deliveries, key="deliveries"),
            Row("processed", found.total(), len(self.steps), key="processed"),
            Row("dead-lettered", queue.dead_lettered, 0, key="dead_lettered"),
            Row("orders with steps out of order", out_of_order, 0, key="out_of_order"),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        absorbed = queue.dropped_as_duplicate + queue.completed - found.total()
        summary = Summary(queue.sent, absorbed, queue.dead_lettered, lost, doubled)
        return Report("read from sessions and database", rows, summary)


def _message(order_id: str, step: str) -> Message:
    body = encode({"orderId": order_id, "step": step, "at": TIMESTAMP})
    return Message(QUEUE, f"{order_id}/{step}", body, session=order_id)
