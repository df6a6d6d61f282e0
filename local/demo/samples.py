"""The few messages of `make send`: one of every kind that is worth looking at."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from random import Random

from .orders.entities import Order, draw_order
from .orders.plan import QUEUES, Fate, Message
from .producers import body
from .stream.events import Event, first
from .stream.movements import Movement

EVENTS = 10
SKU = "tea-m"
"""The article of all events: one partition, in order."""


@dataclass(frozen=True, slots=True)
class Samples:
    """What is sent."""

    order: Order
    """The order that has to be there afterwards."""
    messages: Sequence[tuple[Message, str]]
    """To the queue of orders, in this order, each with a word on why."""
    events: Sequence[Event]
    """To the hub, at once: movements of one article."""
    number: int
    """By which the same can be sent again."""
    again: bool
    """Whether all of it was sent before: then nothing of it changes anything."""


def draw(number: int, *, again: bool = False) -> Samples:
    """Messages whose ids begin with this number; the same number gives the same messages."""
    random = Random(number)  # noqa: S311 - no secret
    order, bad = draw_order(number, 10, random), draw_order(number + 1, 10, random)
    no_price = bad.as_json()
    del no_price["lines"][0]["unitPrice"]
    queue, _ = QUEUES
    placed = Message(queue, order.message_id, body(order.as_json()), Fate.PROCESSED)
    movements = [
        Movement(f"m-{number}-{n}", SKU, "north", Decimal(random.randint(1, 99)).scaleb(-1)) for n in range(EVENTS)
    ]
    return Samples(
        order,
        [
            (placed, "an order"),
            (replace(placed, fate=Fate.DROPPED), "a duplicate"),
            (Message(queue, bad.message_id, body(no_price), Fate.MALFORMED), "an invalid order: a line has no price"),
        ],
        [first(movement) for movement in movements],
        number,
        again,
    )
