"""Which orders are placed while charging them goes wrong, and what has to be charged for all orders."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, replace
from decimal import Decimal

from local.payments import LIMIT

from ..documents import Document, orders_over_http
from ..orders import plan as orders
from ..orders.entities import Order
from ..parameters import Parameters
from ..words import counted

CHARGED = 4
"""Orders of this story: three that a worker dies on, and one that the provider is silent about."""


@dataclass(frozen=True, slots=True)
class Result:
    """What has to become of an order, and what is found in books and database."""

    order_id: str
    """Which."""
    amount: str
    """What it costs, as text."""
    status: str
    """taken or declined."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What is placed here, and what has to be found of every order of the run."""

    dies_on: Sequence[Order]
    """The worker dies while the provider has these in hand: before one is charged, during it, and after it. Empty when
    nobody dies."""
    placed: Sequence[Order]
    """All others; the provider charges for the last and says nothing."""
    results: Counter[Result]
    """Of all orders, of whatever story."""


def draw(parameters: Parameters) -> Plan:
    """The same for the same parameters."""
    size = asdict(parameters)
    del size["events"]
    everything = orders.draw(**size)
    mine = everything.elsewhere[:CHARGED]
    dying = len(mine) - 1 if parameters.crashes else 0
    return Plan(mine[:dying], mine[dying:], Counter(_result(each.order_id, each.total) for each in everything.orders))


def with_orders_over_http(plan: Plan, documents: Iterable[Document]) -> Plan:
    """Also what has to be charged for those orders, which are known afterwards only."""
    orders = orders_over_http(documents)
    results = Counter(_result(each.partition, Decimal(each.content["total"])) for each in orders)
    return replace(plan, results=plan.results + results)


def outlook(plan: Plan) -> str:
    """What is going to happen, in a sentence."""
    dies = " 1 crash in the middle of three;" if plan.dies_on else ""
    orders = counted(len(plan.dies_on) + len(plan.placed), "more order")
    return f"{orders} to charge;{dies} 1 charge without a response."


def _result(order_id: str, total: Decimal) -> Result:
    return Result(order_id, str(total), "taken" if total <= LIMIT else "declined")
