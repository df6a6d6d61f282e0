"""A minimal consumer for tests. It keeps a total per account, so a lost or repeated message gives a wrong total."""

import json
from dataclasses import dataclass, field
from typing import Any

from shared.idempotency import (
    Delivery,
    EntityAsMarker,
    Event,
    IdempotentConsumer,
    InboxMarker,
    Malformed,
    Outcome,
    Placement,
    Processed,
    RetentionWindow,
    UnitOfWork,
)
from shared.stores.memory import MemoryStore
from tests.support.consumers import build_consumer

from .clock import ManualClock
from .faulty_store import FaultyStore

DAY = RetentionWindow(86_400)


def delivery(
    body: Any = None,
    *,
    message_id: str | None = "m1",
    attempt: int = 1,
    raw: bytes | None = None,
    account: str = "1",
) -> Delivery:
    """Build an incoming message for `account`. The default body adds 5 to the account's total."""
    data = raw if raw is not None else json.dumps({"amount": 5} if body is None else body).encode()
    return Delivery(source="accounts", message_id=message_id, body=data, attempt=attempt, partition_key=account)


def parse(delivery: Delivery) -> dict[str, Any]:
    try:
        return dict(json.loads(delivery.body))
    except ValueError as error:
        raise Malformed("the body is not JSON") from error


async def add(message: dict[str, Any], work: UnitOfWork) -> dict[str, Any]:
    """Add the message's amount to the account's total, and create one entry document for the message."""
    account = await work.get("account")
    total = (account["total"] if account else 0) + message["amount"]
    if account is None:
        work.create({"id": "account", "total": total})
    else:
        work.replace({**account, "total": total})
    work.create({"id": f"entry-{total}", "amount": message["amount"]})
    return {"total": total}


async def open_entity(message: dict[str, Any], work: UnitOfWork) -> dict[str, Any]:
    """Create one document that is both the business record and the deduplication marker (see `EntityAsMarker`)."""
    work.create({"id": "m1", "amount": message["amount"]})
    return {"total": message["amount"]}


@dataclass
class Bench:
    """Builds test consumers that share an in-memory store and a manual clock.

    `events` collects the telemetry events that the consumers report.
    """

    placement: Placement = field(default_factory=lambda: InboxMarker(DAY))
    handler: Any = add
    clock: ManualClock = field(default_factory=ManualClock)
    events: list[Event] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.memory = MemoryStore(partition_property="account", clock=self.clock)
        self.store = FaultyStore(self.memory)

    def consumer(self, **changes: Any) -> IdempotentConsumer[dict[str, Any]]:
        parts: dict[str, Any] = {
            "name": "add",
            "parse": parse,
            "partition": lambda delivery: delivery.partition_key,
            "handler": self.handler,
            "store": self.store,
            "placement": self.placement,
            "clock": self.clock,
            "hook": self.events.append,
            "random": lambda: 0.5,
        }
        return build_consumer(**(parts | changes))

    async def total(self, account: str = "1") -> int:
        """Return the account's current total, or 0 if the account does not exist."""
        found = await self.memory.read(account, "account")
        return found.body["total"] if found else 0


def entity_bench() -> Bench:
    """Return a `Bench` that uses the business document as the marker, instead of a separate marker document."""
    return Bench(placement=EntityAsMarker(lambda delivery: str(delivery.message_id)), handler=open_entity)


FIVE = Processed({"total": 5})
"""The outcome of processing the default `delivery()` for the first time."""


def many(count: int, *, account: str = "1", amount: int = 1, attempt: int = 1) -> list[Delivery]:
    """Return `count` deliveries with different message IDs, all for the same account."""
    return [
        delivery({"amount": amount}, message_id=f"{account}-{n}", attempt=attempt, account=account)
        for n in range(count)
    ]


def spread(count: int, *, attempt: int = 1) -> list[Delivery]:
    """Return `count` deliveries, each for a different account."""
    return [delivery({"amount": 1}, message_id="m", attempt=attempt, account=str(n)) for n in range(count)]


def kinds(outcomes: list[Outcome]) -> list[type]:
    """Return the class of each outcome, such as `Processed` or `Duplicate`."""
    return [type(outcome) for outcome in outcomes]
