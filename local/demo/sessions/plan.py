"""Which steps of which orders are told, in which order, and what has to be found of them."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import batched
from math import ceil
from random import Random

from ..crash import MOMENTS, Moment
from ..orders import plan as orders
from ..outbox import plan as outbox
from ..parameters import Parameters
from ..producers import MOMENT, body
from ..words import counted

QUEUE = "order-steps"
"""Where steps are told."""
CONTAINER = "orders"
"""Where they are written down."""
STEPS = ("picked", "packed", "shipped")
"""What a shipped order goes through."""
SHIPPED_SHARE = 0.1
"""Of the orders that are placed after the first kill. The host opens a connection for each session."""
INTERLEAVED = 16
"""Orders whose steps are shuffled together: few enough that no session times out between its steps."""


@dataclass(frozen=True, slots=True)
class Step:
    """One message."""

    order_id: str
    """Its session."""
    name: str
    """What was done."""

    @property
    def message_id(self) -> str:
        return f"{self.order_id}/{self.name}"

    @property
    def body(self) -> bytes:
        return body({"orderId": self.order_id, "step": self.name, "at": MOMENT})


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that is sent."""

    order_ids: Sequence[str]
    """The orders that are shipped."""
    steps: Sequence[Step]
    """In this order; those of one order in theirs."""
    crashes: dict[int, Moment]
    """With which of them the worker is killed, before or after a commit."""
    late: Sequence[Step]
    """Sent again, when the broker has forgotten them and others have followed."""


def draw(parameters: Parameters) -> Plan:
    """The same for the same parameters."""
    size = asdict(parameters)
    del size["events"]
    # No other order exists before the first kill.
    early = [order.order_id for order in outbox.draw(parameters).undisturbed]
    random = Random(parameters.seed)  # noqa: S311  (a seed shall repeat the run)
    others = sorted({order.order_id for order in orders.draw(**size).orders} - set(early))
    later = random.sample(others, ceil(SHIPPED_SHARE * len(others)))
    order_ids = early + later
    turns = early * len(STEPS)
    traps = range(min(parameters.crashes, len(turns)))
    for group in batched(later, INTERLEAVED, strict=False):
        turns += random.sample(group * len(STEPS), len(group) * len(STEPS))
    ahead = {order_id: iter(STEPS) for order_id in order_ids}
    steps = [Step(order_id, next(ahead[order_id])) for order_id in turns]
    return Plan(
        order_ids=order_ids,
        steps=steps,
        crashes={trap: MOMENTS[n % len(MOMENTS)] for n, trap in enumerate(traps)},
        late=random.sample(steps, round(parameters.duplicates * len(order_ids))),
    )


def outlook(plan: Plan) -> str:
    """What is going to happen, in a sentence."""
    return (
        f"{counted(len(plan.order_ids), 'order')} picked, packed and shipped, in sessions; {len(plan.late)} of"
        f" {len(plan.steps)} steps sent again later; {counted(len(plan.crashes), 'crash', 'crashes')}."
    )
