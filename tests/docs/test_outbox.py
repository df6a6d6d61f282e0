"""Tests the handlers in docs/outbox.md with concurrent messages."""

import asyncio
from datetime import timedelta

from shared.app import Adapters, Runtime
from shared.stores.memory import MemoryStore
from shared.testing import Harness, verify
from tests.support.counter import delivery
from tests.support.relaying import ScriptedSender, background

from .pages import load

BOOKING = {"room": "12", "night": "2027-05-01", "guest": "ann"}


async def test_concurrent_copies_publish_once():
    app = load("outbox.md").app
    harness = Harness(app)
    await asyncio.gather(*(harness.send("bookings", BOOKING, message_id="m1") for _ in range(3)))
    await harness.advance(timedelta(minutes=1))
    (event,), (email,) = harness.published("booking-events"), harness.published("emails")
    assert (event.subject, email.message_id) == ("Booked", "12/2027-05-01/confirmed")
    assert (email.reply_to, email.time_to_live) == ("receipts", timedelta(hours=1))
    assert (await harness.get("guests", "ann", "nights"))["count"] == 1
    await verify(app, [("bookings", BOOKING)], schedules=20)


async def test_only_the_email_is_sent_without_the_relay():
    senders = {"booking-events": ScriptedSender(), "emails": ScriptedSender()}
    adapters = Adapters(store=lambda each: MemoryStore(each.name.removesuffix("s")), sender=lambda to: senders[to.name])
    runtime = Runtime(load("outbox.md").app, {}, adapters)
    for name in ("bookings", "booking-events/confirmations"):
        await runtime.consumers[name].consumer.consume(delivery(BOOKING))
    await background()
    await runtime.close()
    assert [len(sender.taken) for sender in senders.values()] == [0, 1]
