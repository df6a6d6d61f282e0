"""Tests the handlers in docs/outbox.md with concurrent messages."""

import asyncio
from datetime import timedelta

from shared.app import Adapters, Runtime
from shared.stores.memory import MemoryStore
from shared.testing import Harness, verify
from tests.counter import delivery
from tests.relaying import ScriptedSender, background

from .pages import load

BOOKING = {"id": "b1", "room": 12}


async def test_concurrent_copies_publish_once():
    app = load("outbox.md").app
    harness = Harness(app)
    await asyncio.gather(*(harness.send("bookings", BOOKING, message_id="m1") for _ in range(3)))
    (event,), (email,) = harness.published("booking-events"), harness.published("emails")
    assert (event.message_id, email.reply_to, email.time_to_live) == ("b1/booked", "receipts", timedelta(hours=1))
    await verify(app, [("bookings", BOOKING)], schedules=20)


async def test_only_the_email_is_sent_without_the_relay():
    senders = {"booking-events": ScriptedSender(), "emails": ScriptedSender()}
    adapters = Adapters(store=lambda _: MemoryStore("bookingId"), sender=lambda to: senders[to.name])
    runtime = Runtime(load("outbox.md").app, {}, adapters)
    await runtime.consumers["bookings"].consumer.consume(delivery(BOOKING))
    await background()
    await runtime.close()
    assert [len(sender.taken) for sender in senders.values()] == [0, 1]
