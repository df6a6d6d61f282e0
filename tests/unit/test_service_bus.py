"""From a Service Bus message to its settlement."""

import re
from asyncio import CancelledError
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

import pytest

from shared.idempotency import (
    Claims,
    DeliveryEnded,
    Effect,
    Event,
    IdempotentConsumer,
    InboxMarker,
    RetentionWindow,
    SettlementFailed,
    Superseded,
    TransientFailure,
)
from shared.stores.memory import MemoryStore
from shared.transports.service_bus import PATIENCE, MessageRejected, QueueConsumer, consume
from shared.transports.settlement import Settlement
from shared.transports.settling import SettlementError
from tests import examples
from tests.clock import ManualClock
from tests.faulty_store import FaultyStore
from tests.handlers import PlaceOrder, order_id_of, place_order
from tests.settlement_service import SettlementService, client_of, serving


@dataclass
class Shop:
    """The consumer of placed orders with its parts in a test's hands."""

    service: SettlementService
    settlement: Settlement
    clock: ManualClock = field(default_factory=ManualClock)
    events: list[Event] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.memory = MemoryStore(partition_property="orderId", clock=self.clock)
        self.store = FaultyStore(self.memory)

    async def receive(self, message: Any = None, *, settles: bool = True, **changes: Any) -> None:
        """One invocation."""
        parts: dict[str, Any] = {
            "name": "place_order",
            "parse": PlaceOrder.from_delivery,
            "partition": order_id_of,
            "handler": place_order,
            "store": self.store,
            "placement": InboxMarker(RetentionWindow(86_400)),
            "publishes": (examples.ORDER_EVENTS,),
            "clock": self.clock,
            "hook": self.events.append,
            "random": lambda: 0.5,
        }
        subscribed = QueueConsumer("orders", IdempotentConsumer(**parts | changes))
        await consume(subscribed, message or examples.service_bus_message(), self.settlement if settles else None)

    def lock_again(self) -> None:
        """The next delivery is locked under the same token."""
        self.service.locked.add(examples.LOCK_TOKEN)

    @property
    def outcomes(self) -> list[str]:
        return [type(event.outcome).__name__ for event in self.events if isinstance(event, DeliveryEnded)]

    @property
    def failed_settlements(self) -> list[SettlementFailed]:
        return [event for event in self.events if isinstance(event, SettlementFailed)]


@pytest.fixture
async def shop() -> AsyncIterator[Shop]:
    async with serving() as service, client_of(service, deadline=5.0) as settlement:
        yield Shop(service, settlement)


async def test_a_processed_message_is_completed(shop: Shop) -> None:
    """The documents are there and the message is gone from the queue."""
    await shop.receive()
    assert shop.service.settled == [("complete",)]
    assert await shop.memory.read("1001", "1001")


async def test_a_duplicate_is_completed(shop: Shop) -> None:
    """A second delivery is answered by the marker and removed from the queue like the first."""
    await shop.receive()
    shop.lock_again()
    await shop.receive(examples.service_bus_message(delivery_count=2))
    assert shop.outcomes == ["Processed", "Duplicate"]
    assert shop.service.settled == [("complete",), ("complete",)]


async def test_a_stale_message_is_completed(shop: Shop) -> None:
    """What a later message has overtaken needs nobody's attention."""

    async def overtaken(order: PlaceOrder, work: Any) -> None:
        raise Superseded("order 1001 was cancelled")

    await shop.receive(handler=overtaken)
    assert shop.outcomes == ["Stale"]
    assert shop.service.settled == [("complete",)]


async def test_a_malformed_message_is_dead_lettered_at_once(shop: Shop) -> None:
    """The first delivery ends in the dead-letter queue with the place of the fault and nothing of the content."""
    await shop.receive(examples.service_bus_message(examples.place_order_body(currency="secret")))
    [(settlement, reason, description)] = shop.service.settled
    assert (settlement, reason) == ("dead_letter", "Malformed")
    assert "currency" in description
    assert "secret" not in description


async def test_a_reused_id_is_dead_lettered_with_both_hashes(shop: Shop) -> None:
    """The description lets a person compare what was processed with what came; neither body is in it."""
    await shop.receive()
    shop.lock_again()
    await shop.receive(examples.service_bus_message(examples.place_order_body(customerId="somebody-else")))
    _, reason, description = shop.service.settled[-1]
    assert reason == "FingerprintMismatch"
    assert len(re.findall(r"json\.v1:[0-9a-f]{64}", description)) == 2
    assert "somebody-else" not in description


@pytest.mark.parametrize("id", [None, "", "None", "null", "00000000-0000-0000-0000-000000000000"])
async def test_messages_without_an_id_are_dead_lettered_and_never_taken_for_each_other(shop: Shop, id: Any) -> None:
    """A JSON null that became the text 'None', or a zero GUID, is no id: both are rejected, neither is lost."""
    for order_id in ("1001", "1002"):
        await shop.receive(examples.service_bus_message(examples.place_order_body(order_id), message_id=id))
        shop.lock_again()
    assert [settled[:2] for settled in shop.service.settled] == [("dead_letter", "NoStableKey")] * 2


async def test_an_order_under_another_orders_id_is_dead_lettered(shop: Shop) -> None:
    """Message id and body name two orders: processing either could go to the wrong partition."""
    await shop.receive(examples.service_bus_message(examples.place_order_body("1002")))
    assert shop.service.settled[0][:2] == ("dead_letter", "IdentityMismatch")
    assert await shop.memory.read("1002", "1002") is None


async def test_a_failing_handler_leaves_the_message_to_the_host(shop: Shop) -> None:
    """An exception travels to the host, which gives the message back; nothing is settled here."""

    async def broken(order: PlaceOrder, work: Any) -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await shop.receive(handler=broken)
    assert shop.service.settled == []


async def test_an_outage_is_waited_out_within_the_lock(shop: Shop) -> None:
    """A store that stays down holds the message for as long as the patience lasts, and then it is given back."""

    async def down() -> None:
        raise TransientFailure("503")

    shop.store.on_commit = [down] * 1000
    started = shop.clock.monotonic()
    with pytest.raises(TransientFailure):
        await shop.receive()
    held = shop.clock.monotonic() - started
    assert PATIENCE - 10 <= held <= PATIENCE
    assert shop.service.settled == []


async def test_a_completion_that_fails_is_told_and_not_raised(shop: Shop) -> None:
    """The work is committed: failing the invocation would not undo it, and the marker absorbs the next delivery."""
    shop.service.locked.clear()
    await shop.receive()
    [failure] = shop.failed_settlements
    assert (failure.source, failure.message_id, failure.settlement) == ("orders", "1001/placed", "complete")
    shop.lock_again()
    await shop.receive(examples.service_bus_message(delivery_count=2))
    assert shop.outcomes == ["Processed", "Duplicate"]
    assert shop.service.settled == [("complete",)]


async def test_a_dead_lettering_that_fails_is_told_and_raised(shop: Shop) -> None:
    """A host that completes what returns would remove a message that nobody has dead-lettered."""
    shop.service.locked.clear()
    with pytest.raises(SettlementError):
        await shop.receive(examples.service_bus_message(b"{}"))
    [failure] = shop.failed_settlements
    assert failure.settlement == "dead_letter"


async def test_a_message_without_a_lock_cannot_be_settled(shop: Shop) -> None:
    """Without a lock token the host refuses, and that is reported like every settlement that fails."""
    await shop.receive(examples.service_bus_message(lock_token=None))
    assert len(shop.failed_settlements) == 1


def event(order_id: str, body: bytes | None = None) -> str:
    """A CloudEvent that places an order."""
    return examples.cloud_event_text((body or examples.place_order_body(order_id)).decode(), id=f"{order_id}/placed")


async def test_a_batch_of_events_is_one_delivery_each(shop: Shop) -> None:
    """Every event of a batch is processed under its own identity, and the message is completed once."""
    batch = f"[{event('1001')}, {event('1002')}, {event('1003')}]".encode()
    await shop.receive(examples.service_bus_message(batch, message_id="batch-1"))
    assert shop.outcomes == ["Processed"] * 3
    assert shop.service.settled == [("complete",)]
    assert await shop.memory.read("1003", "1003")


async def test_an_event_that_is_twice_in_a_batch_has_one_effect(shop: Shop) -> None:
    """Duplicates inside one message are duplicates all the same."""
    batch = f"[{event('1001')}, {event('1002')}, {event('1001')}]".encode()
    await shop.receive(examples.service_bus_message(batch, message_id="batch-1"))
    assert shop.outcomes == ["Processed", "Processed", "Duplicate"]


async def test_a_batch_with_a_rejected_event_is_dead_lettered_after_the_others_are_done(shop: Shop) -> None:
    """Nothing is lost: the good events are processed, and the message waits for a person who fixes the bad one."""
    batch = f"[{event('1001')}, {event('1002', b'{}')}, {event('1003')}]".encode()
    await shop.receive(examples.service_bus_message(batch, message_id="batch-1"))
    assert shop.outcomes == ["Processed", "Rejected", "Processed"]
    [(settlement, reason, description)] = shop.service.settled
    assert (settlement, reason) == ("dead_letter", "Malformed")
    assert description.startswith("Event 2 of 3: ")


async def test_the_events_of_a_batch_share_one_patience(shop: Shop) -> None:
    """Two that wait are not held twice as long: the lock is renewed once for all."""
    shop.store.on_commit = [TransientFailure("503")] * 1000
    started = shop.clock.monotonic()
    with pytest.raises(TransientFailure):
        await shop.receive(examples.service_bus_message(f"[{event('1001')}, {event('1002')}]".encode()))
    assert shop.clock.monotonic() - started <= PATIENCE


async def test_an_event_that_fails_stops_none_of_its_neighbours(shop: Shop) -> None:
    """The message is given back for its sake; by then the others are done, and are duplicates next time."""

    async def choosy(order: PlaceOrder, work: Any) -> Any:
        if order.order_id == "1001":
            raise ZeroDivisionError
        return await place_order(order, work)

    batch = f"[{event('1001')}, {event('1002')}, {event('1003', b'{}')}]".encode()
    with pytest.raises(ZeroDivisionError):
        await shop.receive(examples.service_bus_message(batch, message_id="batch-1"), handler=choosy)
    assert Counter(shop.outcomes) == {"NoneType": 1, "Processed": 1, "Rejected": 1}
    assert shop.service.settled == []


async def test_without_a_settlement_what_is_done_is_left_to_the_host(shop: Shop) -> None:
    """The function returns, and a host that completes does: for what is processed, a duplicate, or stale."""
    for delivery_count in (1, 2):
        await shop.receive(examples.service_bus_message(delivery_count=delivery_count), settles=False)
    assert shop.outcomes == ["Processed", "Duplicate"]
    assert shop.service.settled == []


async def test_without_a_settlement_a_rejection_is_raised(shop: Shop) -> None:
    """Returned, it would be completed and gone: raised, it comes again until the broker dead-letters it."""
    with pytest.raises(MessageRejected, match=r"Malformed: .*currency") as raised:
        await shop.receive(examples.service_bus_message(examples.place_order_body(currency="secret")), settles=False)
    assert "secret" not in str(raised.value)
    assert shop.outcomes == ["Rejected"]


BATCH = "application/cloudevents-batch+json"


def order_event(order_id: str, type: str = "order.placed") -> str:
    """A structured CloudEvent that carries a placed order."""
    text = examples.cloud_event_text(examples.place_order_body(order_id).decode(), id=f"{order_id}/placed")
    return text.replace("order.placed", type)


async def test_a_batch_of_no_events_is_completed(shop: Shop) -> None:
    """There was nothing to do, and nobody has to look at it."""
    await shop.receive(examples.service_bus_message(b"[]", content_type=BATCH))
    assert shop.service.settled == [("complete",)]
    assert shop.outcomes == []


async def test_what_is_no_event_in_a_batch_is_refused_and_the_others_are_processed(shop: Shop) -> None:
    """The message is kept for a person, who is told which of its events to mend."""
    body = f'[{order_event("1001")}, {{"specversion": "1.0"}}, {order_event("1002")}]'.encode()
    await shop.receive(examples.service_bus_message(body, content_type=BATCH))
    assert shop.outcomes == ["Processed", "Rejected", "Processed"]
    [(settlement, reason, description)] = shop.service.settled
    assert (settlement, reason) == ("dead_letter", "Malformed")
    assert description.startswith("Event 2 of 3: ")


async def test_an_event_of_another_type_under_a_known_id_is_refused(shop: Shop) -> None:
    """With equal data: placed and cancelled are two things, and the second would be lost as a duplicate."""
    await shop.receive(examples.service_bus_message(order_event("1001").encode()))
    shop.lock_again()
    await shop.receive(examples.service_bus_message(order_event("1001", "order.cancelled").encode()))
    assert [settled[:2] for settled in shop.service.settled] == [("complete",), ("dead_letter", "FingerprintMismatch")]


async def test_a_batch_beyond_what_the_consumer_reads_is_refused_whole(shop: Shop) -> None:
    """However small its events are: it is not taken apart to find out."""
    body = f"[{order_event('1001')}]".encode()
    await shop.receive(examples.service_bus_message(body, content_type=BATCH), max_body_bytes=len(body) - 1)
    assert shop.outcomes == ["Rejected"]
    assert shop.service.settled[0][:2] == ("dead_letter", "TooLarge")


def paying(perform: Any) -> dict[str, Any]:
    """A consumer that has orders charged by somebody who can neither be asked nor honours keys."""

    async def pay(order: PlaceOrder, work: Any) -> Any:
        return await work.effect("charge", perform)

    return {"handler": pay, "effects": (Effect(name="charge"),)}


async def test_a_message_that_another_worker_has_claimed_is_given_back(shop: Shop) -> None:
    """Abandoned, which is no failure; an app without a settlement raises, and its host abandons."""

    async def die(_: str) -> str:
        raise CancelledError

    claimed = paying(die) | {"claims": Claims(lease=timedelta(seconds=3 * PATIENCE))}
    with pytest.raises(CancelledError):
        await shop.receive(**claimed)
    await shop.receive(examples.service_bus_message(delivery_count=2), **claimed)
    assert shop.service.settled == [("abandon",)]
    with pytest.raises(TransientFailure, match="claimed by another worker"):
        await shop.receive(examples.service_bus_message(delivery_count=3), settles=False, **claimed)
    assert shop.outcomes[1:] == ["Busy", "Busy"]
    assert shop.service.settled == [("abandon",)]


async def test_an_uncertain_message_is_dead_lettered(shop: Shop) -> None:
    """Under its own reason, with what a person needs to ask the other side; a copy is not charged either."""
    calls = []

    async def charge(key: str) -> str:
        calls.append(key)
        raise TransientFailure("no answer")

    for attempt in (1, 2):
        await shop.receive(examples.service_bus_message(delivery_count=attempt), **paying(charge))
        shop.lock_again()
    assert [settled[:2] for settled in shop.service.settled] == [("dead_letter", "Uncertain")] * 2
    assert f"idempotency key {calls[0]}" in shop.service.settled[0][2]
    assert len(calls) == 1
