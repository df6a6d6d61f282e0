"""Draws a consumer, and what its producers send."""

from dataclasses import dataclass
from typing import NamedTuple

ENTITIES = [("acme", "o1"), ("acme", "o2"), ("globex", "o1")]
"""Each is a tenant and an order id."""
TYPES = ["Paid", "Confirmed"]


class Change(NamedTuple):
    """What a message says. Messages with an equal change are copies, whatever their ids."""

    tenant: str
    order: str
    version: int
    type: str
    content: str

    @property
    def entity(self):
        return self.tenant, self.order

    @property
    def body(self):
        return {"tenant": self.tenant, "order": self.order, "version": self.version, "content": self.content}


@dataclass(frozen=True)
class Scenario:
    mode: str
    """`plain`, `strict` or `latest`."""
    trigger: str
    """`queue`, `sessions` or `hub`."""
    types: list[str]
    """Each has a handler of its own."""
    changes: list[Change]
    """In the order of sending. A message's id is its position."""
    oddities: set[str]
    interval: float
    """The seconds between two messages."""
    handler_seconds: float
    instances: int
    slots: int
    """On a hub, this is the size of a batch."""
    loses_responses: bool


def draw(choices):
    def one_of(options):
        return options[choices.pick(len(options))]

    mode = one_of(["plain", "strict", "strict", "latest"])
    types = TYPES[: 1 if mode == "latest" else one_of([1, 2])]
    firsts = [1, 0] if mode == "strict" else [1, 0, 2**53 - 1]

    series = []
    for tenant, order in ENTITIES[: one_of([1, 2, 3])]:
        first = one_of(firsts)
        versions = range(first, first + one_of([2, 3, 6, 20, 40]))
        series.append([Change(tenant, order, version, one_of(types), "first") for version in versions])

    changes = []
    while unsent := [remaining for remaining in series if remaining]:
        changes.append(one_of(unsent).pop(0))

    oddities = [one_of(["resent", "tie", "tie", "swapped", "late", "missing"]) for _ in range(choices.pick(4))]
    for oddity in oddities:
        _apply(oddity, changes, types, choices)

    return Scenario(
        mode=mode,
        trigger=one_of(["queue", "sessions", "hub"]),
        types=types,
        changes=changes,
        oddities=set(oddities),
        interval=one_of([0, 0, 0.1, 2]),
        handler_seconds=one_of([0, 0.1, 1]),
        instances=one_of([1, 2, 3]),
        slots=one_of([4, 16]),
        loses_responses=choices.pick(4) == 3,
    )


def _apply(oddity, changes, types, choices):
    position = choices.pick(len(changes))
    change = changes[position]
    later = position + 1 + (choices.pick(len(changes) - position) if choices.pick(2) else 0)

    match oddity:
        case "resent":
            changes.insert(later, change)
        case "tie":
            other_types = [change._replace(type=other) for other in types if other != change.type]
            twins = [change._replace(content="second"), *other_types]
            changes.insert(later, twins[choices.pick(len(twins))])
        case "swapped":
            changes.insert(position + 1, changes.pop(position))
        case "late":
            changes.insert(later, changes.pop(position))
        case "missing" if len(changes) > 1:
            del changes[position]
