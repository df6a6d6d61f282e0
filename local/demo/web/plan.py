"""Which orders clients place over HTTP, how often they ask, and what each answer has to be."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from ..orders.entities import Order, draw_order
from ..parameters import Parameters
from ..words import counted

SHARE = 10
"""One order over HTTP for so many others."""
FEWEST = 5
"""Enough for a copy, a reused key, a death, and others around them."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that clients ask for. An order's own number is its key here: the shop makes up the real one."""

    orders: Sequence[Order]
    """Each placed under a key of its own."""
    twice: Sequence[Order]
    """Of those, sent by two clients at once."""
    again: Sequence[Order]
    """Of those, sent once more in the end."""
    reused: Order
    """One of those keys, with other content."""
    dies_at: int | None
    """With which of them the worker dies while it is being placed; None: never."""


def draw(parameters: Parameters) -> Plan:
    """The same for the same parameters."""
    random = Random(parameters.seed)  # noqa: S311  (a seed shall repeat the run)
    count = max(FEWEST, parameters.orders // SHARE)
    orders = [draw_order(n, 1, random) for n in range(1, count + 1)]
    copies = round(parameters.duplicates * count)
    dies_at = 0 if parameters.crashes else None  # the commits that an earlier order causes would spring the trap
    others = [order for position, order in enumerate(orders) if position != dies_at]
    return Plan(
        orders=orders,
        twice=random.sample(others, min(copies // 2, len(others))),
        again=random.sample(orders, copies - copies // 2),
        reused=random.choice(orders).altered(),
        dies_at=dies_at,
    )


def outlook(plan: Plan) -> str:
    """What is going to happen, in a sentence."""
    dies = "; the worker dies before one response" if plan.dies_at is not None else ""
    asked = len(plan.twice) + len(plan.again)
    return f"{counted(len(plan.orders), 'order')} over HTTP, {asked} of them sent twice{dies}."
