"""One tenant's partition, in which each order is a session."""

import json
from collections import defaultdict
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from shared.idempotency import Delivery, Refused, SessionSettings, Superseded
from shared.idempotency.ordering.backlog import Address, entries_of
from shared.idempotency.ordering.session_documents import list_of, roster_of

from .counter import Bench

TENANT = Address("add", "acme")
SENT_AT = datetime(2026, 1, 1, tzinfo=UTC)


def step(order, number, **changes):
    """Return the message with the id `a0` for step 0 of order `a`."""
    body = json.dumps({"order": order, "number": number}).encode()
    fields = {"message_id": f"{order}{number}", "session_id": order, "partition_key": TENANT.partition} | changes
    return Delivery(source="steps", body=body, enqueued_at=SENT_AT, **fields)


def steps(order, numbers, **changes):
    return [step(order, number, **changes) for number in numbers]


def address(order=None):
    return replace(TENANT, session_id=order)


async def send(consumer, *messages):
    """Return the name of each message's outcome, or the reason for its rejection."""
    outcomes = [await consumer.consume(message, retry_budget=5) for message in messages]
    return [str(getattr(outcome, "reason", type(outcome).__name__)) for outcome in outcomes]


@dataclass
class Tenant(Bench):
    faults: dict = field(default_factory=dict)
    """The exception that the handler raises for a step, such as `a0`."""

    def consumer(self, **changes):
        return super().consumer(**{"handler": self._handle, "sessions": SessionSettings(3)} | changes)

    async def _handle(self, message, work):
        name = f"{message['order']}{message['number']}"
        if name in self.faults:
            raise self.faults[name]("As the test asked.")
        work.upsert({"id": f"last-{message['order']}", "number": message["number"]})

    def refuse(self, *names):
        self.faults = dict.fromkeys(names, Refused)

    def supersede(self, *names):
        self.faults = dict.fromkeys(names, Superseded)

    async def block(self, order, count=2, consumer=None, **changes):
        """Send steps of which the first is refused. It is accepted from then on."""
        self.refuse(f"{order}0")
        outcomes = await send(consumer or self.consumer(), *steps(order, range(count), **changes))
        self.refuse()
        assert set(outcomes) <= {"Refused", "Blocked"}

    async def body(self, order=None):
        document = await self.memory.read(TENANT.partition, address(order).id)
        return document and document.body

    async def roster(self):
        return roster_of(await self.body())

    async def lists(self, orders="abc"):
        """Return the ids in each list that has entries. The partition's list has the key None."""
        found = defaultdict(list)
        for order in (*orders, None):
            for entry in await entries_of(self.memory, address(order), list_of(await self.body(order))):
                found[order].append(entry["messageId"])
        return dict(found)
