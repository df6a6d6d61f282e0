"""Tests the warnings about set-up mistakes that are possible only in an app that does not use the decorators."""

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Destination, DestinationKind, OutboxMessage, UnitOfWork
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.relay.outlet import Outlet
from shared.relay.relay import OutboxRelay
from shared.testing import Harness
from shared.transports import auto_complete, service_bus
from tests.support.examples import service_bus_message
from tests.support.receiver import Receiver
from tests.support.settlement_service import client_of, serving


@pytest.fixture(autouse=True)
def _forget_warnings(monkeypatch):
    warn_once.cache_clear()
    monkeypatch.setattr(auto_complete, "_returned", {})


def delivered(count, sequence_number=1):
    return service_bus_message(b"{}", delivery_count=count, sequence_number=sequence_number, lock_token=f"lock-{count}")


async def test_a_host_that_completes_nothing_is_reported_once(caplog):
    queue = service_bus.QueueConsumer("orders", Receiver().consumer)
    for count in range(1, 11):
        await service_bus.consume(queue, delivered(count))
        assert caplog.text.count("auto_complete_messages=True") == (count >= 3)


async def test_copies_and_a_lost_lock_are_not_reported(caplog):
    queue = service_bus.QueueConsumer("orders", Receiver().consumer)
    for sequence_number in range(1, 5):
        for count in (7, 8):  # high delivery counts, as if deliveries 1 to 6 had failed during an outage
            await service_bus.consume(queue, delivered(count, sequence_number))
    assert caplog.text == ""


async def test_redeliveries_with_a_settlement_are_not_reported(caplog):
    queue = service_bus.QueueConsumer("orders", Receiver().consumer)
    async with serving() as service, client_of(service) as settlement:
        for count in range(1, 5):
            await service_bus.consume(queue, delivered(count), settlement)
    assert caplog.text == ""


async def test_only_the_first_messages_of_a_process_are_tracked(monkeypatch):
    monkeypatch.setattr(auto_complete, "_MAX_TRACKED", 2)
    queue = service_bus.QueueConsumer("orders", Receiver().consumer)
    for sequence_number in range(5):
        await service_bus.consume(queue, delivered(1, sequence_number))
    assert len(auto_complete._returned) == 2


def publisher(destination):
    async def publish(_, work):
        work.publish(OutboxMessage(destination=destination.name, body=b"{}"))

    return Receiver(handler=publish, publishes=[destination])


async def test_publishing_without_a_relay_is_reported_once(caplog):
    receiver = publisher(Destination("has-no-relay", DestinationKind.QUEUE))
    assert [await receiver.send({}, id) for id in "12"] == ["Processed"] * 2
    (warning,) = caplog.messages
    assert all(part in warning for part in ("has-no-relay", "OutboxRelay", "another app"))


async def test_publishing_with_a_relay_is_not_reported(caplog):
    destination = Destination("has-a-relay", DestinationKind.QUEUE)
    receiver, outlets = publisher(destination), {destination.name: Outlet(destination, None)}
    OutboxRelay(container="c", partition_property="p", store=receiver.store, outlets=outlets)
    assert await receiver.send({}) == "Processed"
    assert caplog.text == ""


async def test_publishing_with_the_decorators_is_not_reported(caplog):
    app = IdempotentApp(database="d")
    events = app.topic("decorated-events")

    @app.on_queue("in", container=app.container("c", partition_key="/p"), partition="p", publishes=[events])
    async def publish(message: dict, work: UnitOfWork) -> None:
        work.publish(events.message(message))

    await Harness(app).send("in", {"p": "a"}, message_id="1")
    assert "OutboxRelay" not in caplog.text
