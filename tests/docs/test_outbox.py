"""Tests the handlers in docs/outbox.md with concurrent messages."""

import asyncio
from datetime import timedelta

from shared.app import Adapters, Runtime
from shared.stores.memory import MemoryStore
from shared.testing import Harness, verify
from tests.support.counter import delivery
from tests.support.relaying import ScriptedSender, background

from .pages import load

SHIPMENT = {"order_id": "o1", "carrier": "post"}


async def test_concurrent_copies_publish_once():
    app = load("outbox.md").app
    harness = Harness(app)
    await asyncio.gather(*(harness.send("shipment-requests", SHIPMENT, message_id="m1") for _ in range(3)))
    await harness.advance(timedelta(minutes=1))
    (event,), (label,) = harness.published("shipment-events"), harness.published("shipment-labels")
    assert (event.subject, label.message_id) == ("Shipped", "o1/label")
    await verify(app, [("shipment-requests", SHIPMENT)], schedules=20)


async def test_only_the_label_is_sent_without_the_relay():
    senders = {
        "shipment-events": ScriptedSender(),
        "shipment-labels": ScriptedSender(),
        "shop-events": ScriptedSender(),
    }
    adapters = Adapters(store=lambda each: MemoryStore("orderId"), sender=lambda to: senders[to.name])
    runtime = Runtime(load("outbox.md").app, {}, adapters)
    for name in ("shipment-requests", "shipment-events/labels"):
        await runtime.consumers[name].consumer.consume(delivery(SHIPMENT))
    await background()
    await runtime.close()
    assert [len(sender.taken) for sender in senders.values()] == [0, 1, 0]
