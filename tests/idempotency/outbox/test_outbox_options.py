"""Tests that options set on an outgoing message, or on its destination, reach the client that sends it."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from itertools import repeat

import pytest

from shared.idempotency import (
    DestinationKind,
    OutboxMessage,
    OutboxSent,
    Processed,
    SendRefusal,
    TransientFailure,
    WhenRefused,
)
from shared.idempotency.outbox.stored_messages import field_of, message_id_of
from shared.relay.outlet import Outlet
from shared.relay.sender import SendingRefused
from shared.stores.memory import MemoryStore
from tests.support.counter import Bench, delivery, kinds, many
from tests.support.relaying import EVENTS, IN_LINE, RelayBench, background, unsent_in

IMMEDIATE = replace(EVENTS, send_immediately=True)


@pytest.fixture
def bench():
    return RelayBench()


def publisher(bench, destination=EVENTS, **options):
    async def handler(message, work):
        body = work.origin.delivery.message_id.encode()
        return work.publish(OutboxMessage(destination=destination.name, body=body, **options))

    relay = bench.relay(outlets={destination.name: Outlet(destination, bench.senders[destination.name])})
    parts = {"handler": handler, "store": bench.store, "publishes": [destination], "dispatch": relay.dispatch}
    return Bench(clock=bench.clock).consumer(**parts), relay


async def test_id_reply_to_and_time_to_live_reach_the_sender(bench):
    options = {"message_id": "1001/placed", "reply_to": "replies", "time_to_live": timedelta(minutes=5)}
    consumer, relay = publisher(bench, **options)
    assert await consumer.consume(delivery()) == Processed("1001/placed")
    (entry,) = await unsent_in(bench.memory)
    await relay.relay([entry])
    assert {name: getattr(bench.senders["events"].taken[0], name) for name in options} == options
    assert message_id_of(await bench.stored(entry)) == "1001/placed"


async def test_messages_with_the_same_id_are_both_sent(bench):
    consumer, relay = publisher(bench, message_id="same")
    await consumer.consume_all(many(2))
    bench.senders["events"].max_batch = 1
    await relay.relay(await unsent_in(bench.memory))
    assert bench.senders["events"].texts == ["1-0", "1-1"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("message_id", id) for id in ("", " ", "x" * 129, 7)),
        *(("time_to_live", ttl) for ttl in (60, timedelta(), timedelta(days=50))),
    ],
)
def test_invalid_options_fail_in_the_handler(name, value):
    with pytest.raises(ValueError, match=name):
        OutboxMessage(destination="events", body=b"", **{name: value}).check(EVENTS)


def test_an_event_has_no_time_to_live():
    hub = replace(EVENTS, kind=DestinationKind.EVENT_HUB)
    with pytest.raises(ValueError, match="time to live"):
        OutboxMessage(destination="events", body=b"", time_to_live=timedelta(1)).check(hub)


@pytest.mark.parametrize("path", ["key", "destination"])
async def test_the_partition_key_may_be_named_like_an_outbox_field(bench, path):
    bench.store = bench.memory = MemoryStore(path, clock=bench.clock)
    consumer, relay = publisher(bench, IN_LINE)
    await consumer.consume(delivery())
    (entry,) = await unsent_in(bench.memory)
    bench.senders["in-line"].fails = iter([SendingRefused(SendRefusal.NOT_ALLOWED, "no role")])
    await relay.relay([entry])
    bench.clock.advance(600)
    await relay.sweep()
    assert (bench.senders["in-line"].texts, await bench.waiting()) == (["m1"], [])
    stored = await bench.stored(entry)
    assert (stored[path], field_of(stored, "destination"), field_of(stored, "key")) == ("1", "in-line", entry.key)


@pytest.mark.parametrize("count", [1, 3])
async def test_an_immediate_send_is_not_repeated_by_the_feed_of_another_instance(bench, count):
    consumer, _ = publisher(bench, IMMEDIATE)
    await consumer.consume_all(many(count))
    page = await unsent_in(bench.memory)
    assert (len(page), bench.store.calls) == (count, ["commit"])
    await background()
    await publisher(bench, IMMEDIATE)[1].relay(page)
    assert [event.by for event in bench.events_of(OutboxSent)] == ["consumer"] * count
    assert len(bench.senders["events"].taken) == count


async def test_other_destinations_wait_for_the_feed(bench):
    await publisher(bench)[0].consume(delivery())
    await background()
    assert bench.senders["events"].requests == 0


@pytest.mark.parametrize("error", [TransientFailure("down"), ZeroDivisionError()])
async def test_a_failed_immediate_send_is_left_to_the_feed(bench, error):
    consumer, relay = publisher(bench, IMMEDIATE)
    bench.senders["events"].fails = repeat(error, 1)
    assert isinstance(await consumer.consume(delivery()), Processed)
    await background()
    await relay.relay(await unsent_in(bench.memory))
    assert [event.by for event in bench.events_of(OutboxSent)] == ["feed"]


async def test_a_send_that_hangs_neither_delays_the_consumer_nor_piles_up(bench):
    sender, gate = bench.senders["events"], asyncio.Event()

    async def hang(messages, send=sender.send):
        await gate.wait()
        return await send(messages)

    sender.send = hang
    consumer, _ = publisher(bench, IMMEDIATE)
    assert kinds(await consumer.consume_all(many(450))) == [Processed] * 450
    gate.set()
    await background()
    assert 200 <= len(sender.taken) <= 400


@pytest.mark.parametrize("ordered", [{"requires_session": True}, {"when_refused": WhenRefused.KEY_WAITS}])
def test_an_ordered_destination_cannot_send_immediately(ordered):
    with pytest.raises(ValueError, match="gives up order"):
        replace(IMMEDIATE, **ordered)
