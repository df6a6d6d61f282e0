"""The ledger: what clients were answered, held against the plan, and what the database has of it."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ..documents import Document, Effect, came_over_http
from ..orders.ledger import effects_of
from ..report import Row
from .plan import Plan

CREATED, KEY_REUSED = 201, 422
KINDS = ("order", "order-line")
"""What comes of a request."""


@dataclass(frozen=True, slots=True)
class Answer:
    """What a client was told."""

    status: int
    """The status code."""
    replayed: bool
    """Whether it is said to be the answer of an earlier request."""
    body: str
    """All of it."""
    order_id: str
    """The order that it names; empty where it names none."""


@dataclass(frozen=True, slots=True)
class Ledger:
    """The result; the fields are keys of ledger.json."""

    created: int
    """Answers that name an order."""
    replayed: int
    """Of those, said to be repetitions."""
    refused: int
    """Answers to a key that came with other content."""
    contradictions: int
    """Answers to one key beyond the first that say something else."""
    orders: int
    """Orders in the database that came over HTTP."""
    lost: int
    """Documents that should be there, by what clients were told and had asked for."""
    doubled: int
    """Documents that nobody was told of, or that are there too often."""


def reckon(plan: Plan, answers: Mapping[str, Sequence[Answer]], documents: Sequence[Document]) -> Ledger:
    """Draw the balance. `answers`: by key, in the order in which they came."""
    granted = {key: [each for each in those if each.status == CREATED] for key, those in answers.items()}
    expected: Counter[Effect] = Counter()
    for order in plan.orders:
        order_id = granted[order.order_id][0].order_id if granted.get(order.order_id) else ""
        effects = (each for each in order.effects() if each.kind in KINDS)
        expected.update(Effect(each.kind, order_id, each.content) for each in effects)
    found = Counter(
        effect
        for document in documents
        if came_over_http(document)
        for effect in effects_of(document)
        if effect.kind in KINDS
    )
    told = [answer for those in granted.values() for answer in those]
    return Ledger(
        created=len(told),
        replayed=sum(answer.replayed for answer in told),
        refused=sum(answer.status == KEY_REUSED for those in answers.values() for answer in those),
        contradictions=sum(len({answer.body for answer in those}) - 1 for those in granted.values() if those),
        orders=sum(count for effect, count in found.items() if effect.kind == "order"),
        lost=(expected - found).total(),
        doubled=(found - expected).total(),
    )


def rows(plan: Plan, ledger: Ledger) -> list[Row]:
    """The ledger in reading order. Who had no answer may have placed the order: then the next one is a repetition."""
    copies = len(plan.twice) + len(plan.again)
    return [
        Row("responses with an order", ledger.created, len(plan.orders) + copies),
        Row("of those, replayed", ledger.replayed, copies if plan.dies_at is None else None),
        Row("rejected for a key with other content", ledger.refused, 1),
        Row("conflicting responses to one key", ledger.contradictions, 0),
        Row("documents order", ledger.orders, len(plan.orders)),
        Row("lost", ledger.lost, 0),
        Row("doubled", ledger.doubled, 0),
    ]
