"""Which orders are placed while the relay dies and the broker is out of reach, and what has to come of all orders."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace

from ..documents import MARKER, OUTBOX, Document, Effect, orders_over_http
from ..orders import plan as orders
from ..orders.entities import Order
from ..parameters import Parameters
from ..payments.plan import CHARGED
from ..words import counted

CONTAINERS = ("orders", "customers")
"""From where something is published."""
TOPIC = "order-events"
"""Where it is told that an order was placed, and whether it was paid."""
SUBSCRIBERS = {"notify_customer": "notification", "charge_payment": "payment"}
"""Who reads the topic, and the kind of document that each makes of an order."""
NEWS = 2
"""Of an order: that it was placed, and that it was paid or declined, which nobody reads."""
HUB = "customer-events"
"""Where it is told that a customer has registered."""
EVENT = "event"
"""The kind of an effect that is found in the event hub."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What is sent here, and what has to be found of everything that was sent."""

    orders: Sequence[Order]
    """Placed in this story."""
    dies_at: int | None
    """With which of them the worker dies when its message is sent and not yet marked; None: never."""
    cut_at: int
    """With which the broker is out of reach from its commit on."""
    effects: Counter[Effect]
    """What has to be published and to arrive, of all orders and customers of the run."""

    @property
    def undisturbed(self) -> list[Order]:
        """The orders that are placed and fully processed before the first kill."""
        return [order for position, order in enumerate(self.orders) if position not in (self.dies_at, self.cut_at)]


def draw(parameters: Parameters) -> Plan:
    """The same for the same parameters."""
    size = asdict(parameters)
    del size["events"]
    everything = orders.draw(**size)
    placed = everything.elsewhere[CHARGED:]
    return Plan(
        orders=placed,
        dies_at=1 if parameters.crashes else None,
        cut_at=len(placed) // 2,
        effects=Counter(caused for effect in everything.effects for caused in _caused_by(effect)),
    )


def with_orders_over_http(plan: Plan, documents: Iterable[Document]) -> Plan:
    """Also what those orders cause, which are known afterwards only."""
    orders = (Effect("order", each.partition, "") for each in orders_over_http(documents))
    return replace(plan, effects=plan.effects + Counter(caused for order in orders for caused in _caused_by(order)))


def outlook(plan: Plan) -> str:
    """What is going to happen, in a sentence."""
    dies = "" if plan.dies_at is None else " 1 crash between sending and marking as sent;"
    return (
        f"{counted(len(plan.orders), 'more order')}, each published to {len(SUBSCRIBERS)} other consumers;{dies}\n"
        "the broker is briefly unreachable."
    )


def _caused_by(effect: Effect) -> Iterator[Effect]:
    """What an order or a customer that is written down causes next."""
    match effect.kind:
        case "order":
            yield from [Effect(OUTBOX, effect.partition, TOPIC)] * NEWS
            for consumer, kind in SUBSCRIBERS.items():
                yield Effect(MARKER, effect.partition, consumer)
                yield Effect(kind, effect.partition, "")
        case "customer":
            yield Effect(OUTBOX, effect.partition, HUB)
            yield Effect(EVENT, effect.partition, "")
