"""Tests that `observe`, the context manager that records telemetry, covers a whole function invocation.

That includes settling messages, saving rejected events for an operator (parking) and sending outbox messages.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

import azure.functions as func
import pytest

from shared.idempotency import (
    Delivery,
    Event,
    InboxMarker,
    Parked,
    Reason,
    RelayRetrying,
    RetentionWindow,
    SendRefusal,
    Unsent,
)
from shared.relay import feed
from shared.relay.relay import OutboxRelay
from shared.relay.sender import SendingRefused
from shared.stores.memory import MemoryStore
from shared.transports import event_hubs, service_bus
from shared.transports.parking import ParkedEvent
from tests.support import examples
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.event_batches import HUB, Sent, batch, context, movement
from tests.support.handlers import PlaceOrder, StockMovement, order_id_of, place_order, record_movement, sku_of
from tests.support.listening import unsent_members
from tests.support.settlement_service import client_of, serving


class Recorder:
    """Records, in order, when each `observe` context starts and ends, and every telemetry event."""

    def __init__(self) -> None:
        self.seen: list[Any] = []

    @property
    def observed(self) -> list[str]:
        return [entry for entry in self.seen if isinstance(entry, str)]

    def observe(self, consumer: str, source: str, deliveries: Sequence[Delivery]) -> AbstractContextManager[None]:
        @contextmanager
        def observing() -> Iterator[None]:
            self.seen.append(f"{consumer} of {source}: {[delivery.message_id for delivery in deliveries]}")
            try:
                yield
            finally:
                self.seen.append("over")

        return observing()

    def hook(self, event: Event) -> None:
        self.seen.append(event)


class Lot:
    """A fake store for rejected (parked) events. It recognises repeats by their body, or always raises `failure`."""

    def __init__(self, recorder: Recorder, failure: Exception | None = None) -> None:
        self._recorder = recorder
        self._failure = failure
        self._known: set[bytes] = set()

    async def park(self, event: ParkedEvent) -> bool:
        if self._failure:
            raise self._failure
        self._recorder.seen.append("parking")
        new = event.delivery.body not in self._known
        self._known.add(event.delivery.body)
        return new


def stream(recorder: Recorder, lot: Lot) -> event_hubs.StreamConsumer[Any]:
    consumer = build_consumer(
        name="record_movement",
        parse=StockMovement.from_delivery,
        partition=sku_of,
        handler=record_movement,
        store=MemoryStore(partition_property="sku"),
        placement=InboxMarker(RetentionWindow(60)),
        hook=recorder.hook,
    )
    return event_hubs.StreamConsumer(HUB, consumer, lot, observe=recorder.observe)


async def test_relay_events_are_reported_inside_the_observation() -> None:
    recorder = Recorder()

    def observe(container: str, entries: Sequence[Unsent]) -> AbstractContextManager[None]:
        return recorder.observe("the relay", container, [examples.delivery(message_id=entry.id) for entry in entries])

    relay = OutboxRelay(
        container="orders",
        partition_property="orderId",
        store=MemoryStore(partition_property="orderId"),
        outlets={},
        clock=ManualClock(),
        hook=recorder.hook,
        observe=observe,
    )
    message = unsent_members()
    # The message's destination is unknown. A later deployment may add it, so the function raises to get a retry.
    with pytest.raises(SendingRefused):
        await feed.relay(relay, [func.Document.from_dict(message)], context())
    began, *reported, over = recorder.seen
    assert (began, over) == (f"the relay of orders: ['{message['id']}']", "over")
    assert {type(event) for event in reported} == {RelayRetrying}
    assert {event.refusal for event in reported} == {SendRefusal.NO_SUCH_DESTINATION}


async def test_a_failed_settlement_is_reported_inside_the_observation() -> None:
    recorder = Recorder()
    consumer = build_consumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=place_order,
        store=MemoryStore(partition_property="orderId"),
        placement=InboxMarker(RetentionWindow(60)),
        publishes=(examples.ORDER_EVENTS,),
        hook=recorder.hook,
    )
    subscribed = service_bus.QueueConsumer("orders", consumer, recorder.observe)
    async with serving() as service, client_of(service) as settlement:
        service.locked.clear()
        await service_bus.consume(subscribed, examples.service_bus_message(), settlement)
    reported = [entry if isinstance(entry, str) else type(entry).__name__ for entry in recorder.seen]
    assert reported[0] == "place_order of orders: ['1001/placed']"
    assert reported[1:] == ["OutboxStaged", "DeliveryEnded", "SettlementFailed", "over"]


async def test_parking_is_reported_after_the_write_and_inside_the_observation() -> None:
    recorder = Recorder()
    poison = Sent(body=b"not JSON", message_id="m-2", key="sku-1")
    await event_hubs.consume(stream(recorder, Lot(recorder)), batch(movement("m-1"), poison), context())
    assert recorder.observed == [f"record_movement of {HUB}: ['m-1', 'm-2']", "parking", "over"]
    [event] = [entry for entry in recorder.seen if isinstance(entry, Parked)]
    assert (event.consumer, event.delivery.message_id, event.reason) == ("record_movement", "m-2", Reason.MALFORMED)
    assert recorder.seen.index("parking") < recorder.seen.index(event) < recorder.seen.index("over")


async def test_an_event_that_is_already_parked_is_not_reported_again() -> None:
    """Reading an event hub again must not raise new alerts for events that were already rejected and stored."""
    recorder = Recorder()
    subscribed = stream(recorder, Lot(recorder))
    known, new = (Sent(body=body, message_id="m-2", key="sku-1") for body in (b"not JSON", b"nor this"))
    await event_hubs.consume(subscribed, batch(known), context())
    recorder.seen.clear()
    await event_hubs.consume(subscribed, batch(known, new), context())
    assert recorder.observed.count("parking") == 2
    assert [entry.delivery.body for entry in recorder.seen if isinstance(entry, Parked)] == [b"nor this"]


async def test_a_failed_parking_is_not_reported_and_the_observation_ends() -> None:
    recorder = Recorder()
    poison = Sent(body=b"not JSON", message_id="m-2", key="sku-1")
    with pytest.raises(OSError, match="full"):
        await event_hubs.consume(stream(recorder, Lot(recorder, OSError("full"))), batch(poison), context())
    assert not [entry for entry in recorder.seen if isinstance(entry, Parked)]
    assert recorder.observed[-1] == "over"
