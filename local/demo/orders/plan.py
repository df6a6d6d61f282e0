"""Which messages are sent, in which order, and what has to become of each: decided from a seed before anything runs."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import chain
from operator import itemgetter
from random import Random

from ..crash import MOMENTS, Moment
from ..documents import Effect
from ..producers import UNSTABLE_IDS, body, body_cut_off, body_written_anew
from ..words import counted
from .entities import Customer, Entity, Order, draw_order

QUEUES = ("orders", "customers")
"""Where the messages go."""
CONSUMERS = ("place_order", "register_customer")
"""Who answers for them."""
CONTAINERS = ("orders", "customers")
"""Where what comes of them lies."""

FIRST_ORDER = 1001
ORDERS_PER_CUSTOMER = 10
FIRST_ELSEWHERE = 1_000_001
"""Beyond all others."""
SHARE_ELSEWHERE = 10
"""One order more for so many."""
FEWEST_ELSEWHERE = 10
"""Enough for the mishaps of those stories and for others around them."""
CRASH_WAVE = 16
"""New messages around a kill: as many as the host runs at once. With a backlog, held requests would time out."""
FEW_REUSED_IDS = 4
"""Ids that come again with other content: enough to hit both queues with most seeds."""


class Fate(StrEnum):
    """What has to become of a message. The last four are the reasons it is dead-lettered for."""

    PROCESSED = "processed"
    DROPPED = "dropped by the broker"
    ABSORBED = "absorbed by its marker"
    FINGERPRINT_MISMATCH = "FingerprintMismatch"
    MALFORMED = "Malformed"
    NO_STABLE_KEY = "NoStableKey"
    IDENTITY_MISMATCH = "IdentityMismatch"


REJECTIONS = (Fate.FINGERPRINT_MISMATCH, Fate.MALFORMED, Fate.NO_STABLE_KEY, Fate.IDENTITY_MISMATCH)


@dataclass(frozen=True, slots=True)
class Message:
    """One message to send."""

    queue: str
    """Where to."""
    message_id: str
    """Its MessageId."""
    body: bytes
    """Its body."""
    fate: Fate
    """What has to become of it."""

    @property
    def partition(self) -> str:
        """The order or customer that a valid message is about."""
        return self.message_id.partition("/")[0]


@dataclass(frozen=True, slots=True)
class Crash:
    """The worker is killed while one of its commits is on the way."""

    at: int
    """The message of the wave whose commit is held."""
    moment: Moment
    """Before or after that commit is carried out."""


@dataclass(frozen=True, slots=True)
class Wave:
    """Messages sent in one go."""

    messages: Sequence[Message]
    """In this order."""
    crash: Crash | None
    """What happens meanwhile."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that will be sent."""

    waves: Sequence[Wave]
    """Sent one after the other inside the detection window."""
    late: Sequence[Message]
    """Sent once the window has passed."""
    elsewhere: Sequence[Order]
    """Orders that the stories of payments and of the outbox place; counted here with the others."""
    orders: Sequence[Order]
    """All that have to be there afterwards, wherever they are placed."""
    effects: Counter[Effect]
    """The documents that have to be found afterwards."""

    def messages(self) -> Iterator[Message]:
        """All that are sent here, in their order."""
        return chain(*(wave.messages for wave in self.waves), self.late)

    @property
    def crashes(self) -> int:
        """How often the worker dies."""
        return sum(wave.crash is not None for wave in self.waves)

    def fates(self) -> Counter[Fate]:
        """How many messages have to end in which way."""
        return Counter({Fate.PROCESSED: len(self.elsewhere)}) + Counter(message.fate for message in self.messages())


def draw(*, orders: int, duplicates: float, crashes: int, seed: int) -> Plan:
    """A plan for so many orders, a share of messages sent twice, and so many crashes; the same for the same arguments.

    `duplicates` lies between 0 and 1, `crashes` between 0 and `orders`.
    """
    random = Random(seed)  # noqa: S311  (a seed shall repeat the run)
    customer_count = max(1, orders // ORDERS_PER_CUSTOMER)
    customers = [Customer(f"C-{n}", f"c{n}@example.com") for n in range(1, customer_count + 1)]
    placed = [draw_order(FIRST_ORDER + n, customer_count, random) for n in range(orders)]
    entities: list[Entity] = [*placed, *customers]
    random.shuffle(entities)

    copies = round(duplicates * len(entities))
    soon = random.sample(entities, copies // 2 + copies % 2)
    late = random.sample(entities, copies // 2)
    # Never of an id that also comes late unchanged: the broker would drop the second of the two.
    unchanged = set(late)
    candidates = [entity for entity in entities if entity not in unchanged]
    reused = random.sample(candidates, min(FEW_REUSED_IDS, len(candidates)))

    late_messages = [_again(entity) for entity in late] + [_reused(entity) for entity in reused]
    random.shuffle(late_messages)
    waves = _waves(entities, set(soon), crashes, random)
    count_elsewhere = max(FEWEST_ELSEWHERE, orders // SHARE_ELSEWHERE)
    elsewhere = [draw_order(FIRST_ELSEWHERE + n, 1, random) for n in range(count_elsewhere)]
    effects = Counter(chain.from_iterable(entity.effects() for entity in (*entities, *elsewhere)))
    return Plan(waves, late_messages, elsewhere, [*placed, *elsewhere], effects)


def outlook(plan: Plan) -> str:
    """What is going to happen, in a sentence."""
    fates = plan.fates()
    soon, late = fates[Fate.DROPPED], fates[Fate.ABSORBED]
    refused = fates.total() - soon - late - fates[Fate.PROCESSED]
    here = fates[Fate.PROCESSED] - len(plan.elsewhere)
    return (
        f"{here} orders and customers, {soon} immediate and {late} late copies;\n"
        f"{counted(refused, 'message')} to reject; {counted(plan.crashes, 'crash', 'crashes')}."
    )


def _waves(entities: Sequence[Entity], copied: set[Entity], crashes: int, random: Random) -> list[Wave]:
    count = crashes + 1
    odd = _odd_messages(FIRST_ORDER + len(entities), random)
    size = min(CRASH_WAVE, len(entities) // count)
    waves = []
    for n in range(count):
        originals = entities[n * size : (n + 1) * size if n < crashes else None]
        messages = [_first(entity) for entity in originals] + odd[n::count]
        random.shuffle(messages)
        copies = [_first(entity, Fate.DROPPED) for entity in originals if entity in copied]
        messages = _followed(messages, copies, random)
        trap = messages.index(_first(random.choice(originals)))  # a message that surely commits
        waves.append(Wave(messages, Crash(trap, MOMENTS[n % len(MOMENTS)]) if n < crashes else None))
    return waves


def _followed(messages: Sequence[Message], copies: Sequence[Message], random: Random) -> list[Message]:
    """The messages with each copy somewhere behind its original."""
    places = {message.message_id: place for place, message in enumerate(messages)}
    # Places are numbers that are sorted in the end: to insert each copy into a list takes its length each time.
    placed: list[tuple[float, Message]] = list(enumerate(messages))
    placed += [(random.uniform(places[copy.message_id], len(messages)), copy) for copy in copies]
    return [message for _, message in sorted(placed, key=itemgetter(0))]


def _queue(entity: Entity) -> str:
    orders, customers = QUEUES
    return orders if isinstance(entity, Order) else customers


def _first(entity: Entity, fate: Fate = Fate.PROCESSED) -> Message:
    return Message(_queue(entity), entity.message_id, body(entity.as_json()), fate)


def _again(entity: Entity) -> Message:
    return Message(_queue(entity), entity.message_id, body_written_anew(entity.as_json()), Fate.ABSORBED)


def _reused(entity: Entity) -> Message:
    return Message(_queue(entity), entity.message_id, body(entity.altered().as_json()), Fate.FINGERPRINT_MISMATCH)


def _odd_messages(first_unused: int, random: Random) -> list[Message]:
    """A few of every kind that has to be refused."""
    cut, unpriced, mixed_up, unknown, *keyless = (
        draw_order(first_unused + n, 1, random) for n in range(4 + len(UNSTABLE_IDS))
    )
    no_price = unpriced.as_json()
    del no_price["lines"][0]["unitPrice"]
    return [
        Message("orders", cut.message_id, body_cut_off(cut.as_json()), Fate.MALFORMED),
        Message("orders", unpriced.message_id, body(no_price), Fate.MALFORMED),
        Message("customers", "C-without-email", body({"customerId": "C-without-email"}), Fate.MALFORMED),
        Message("orders", mixed_up.message_id, body(unknown.as_json()), Fate.IDENTITY_MISMATCH),
        *(
            Message("orders", unstable, body(order.as_json()), Fate.NO_STABLE_KEY)
            for unstable, order in zip(UNSTABLE_IDS, keyless, strict=True)
        ),
    ]
