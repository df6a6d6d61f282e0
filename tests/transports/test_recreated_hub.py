"""Tests keyless events of a hub that was deleted and created again, so that its sequence numbers repeat."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import (
    CompletedMarkers,
    DeduplicationKey,
    Duplicate,
    Effect,
    EntityAsMarker,
    InboxMarker,
    Processed,
    Replace,
    Stale,
)
from shared.operations.failed_messages.copies.prediction import read_only
from shared.transports.event_batch import arrivals_of
from shared.transports.parking import Position
from shared.transports.resubmission import producer_properties, sent_again
from tests.support.counter import DAY, Bench, delivery, kinds
from tests.support.memory_queries import documents_with

HOUR = 3600


def events(enqueued_at, *amounts):
    """Return the deliveries of keyless events, numbered from 0."""
    return [
        received(replace(delivery({"amount": amount}, message_id=None), enqueued_at=enqueued_at), number)
        for number, amount in enumerate(amounts)
    ]


def received(carrier, number):
    position = Position(hub="accounts", partition="0", sequence_number=number)
    [arrival] = arrivals_of(carrier, position, keyless=True, max_body_bytes=None)
    return arrival.delivery


async def two_hubs(bench, consumer, *amounts):
    """Process events with amount 1 from one hub. Return them, and events with `amounts` from its successor."""
    old = events(bench.clock.now() - timedelta(milliseconds=300), *[1] * len(amounts))
    assert set(kinds(await consumer.consume_all(old))) == {Processed}
    await bench.clock.sleep(HOUR)
    return old, events(bench.clock.now() - timedelta(milliseconds=300), *amounts)


@pytest.mark.parametrize("amounts", [(1,), (2,), (1, 2) * 75])
@pytest.mark.parametrize("cached", [False, True])
async def test_events_of_both_hubs_are_processed_once(amounts, cached):
    bench = Bench()
    consumer = bench.consumer(cache=CompletedMarkers(1000, DAY.duration) if cached else None)
    old, new = await two_hubs(bench, consumer, *amounts)
    assert set(kinds(await consumer.consume_all(new))) == {Processed}
    assert set(kinds(await consumer.consume_all(old + new))) == {Duplicate}
    assert await bench.total() == len(amounts) + sum(amounts)


async def test_a_replay_of_both_hubs_in_one_batch_processes_each_event():
    bench = Bench()
    both = events(bench.clock.now() - timedelta(hours=1), 1) + events(bench.clock.now() - timedelta(hours=2), 1)
    assert kinds(await bench.consumer().consume_all(both * 2)) == [Processed, Processed, Duplicate, Duplicate]


async def test_captured_events_are_duplicates_although_their_times_have_whole_seconds():
    bench = Bench()
    old, new = await two_hubs(bench, bench.consumer(), 1)
    await bench.consumer().consume_all(new)
    captured = [events(each.enqueued_at.replace(microsecond=0), 1)[0] for each in old + new]
    assert kinds(await bench.consumer().consume_all(captured)) == [Duplicate, Duplicate]


async def test_a_marker_of_an_earlier_release_matches_only_events_enqueued_before_it():
    bench = Bench()
    consumer = bench.consumer()
    [old] = events(bench.clock.now() + timedelta(minutes=1), 1)  # The worker's clock is behind.
    marker_id = "marker-" + DeduplicationKey.of(consumer.name, "accounts/0", "0").digest
    await consumer.consume(old)
    stored = await bench.memory.read("1", marker_id)
    marker = {name: value for name, value in stored.body["marker"].items() if name != "positionEnqueuedAt"}
    await bench.memory.commit("1", [Replace(marker_id, {**stored.body, "marker": marker}, stored.etag, ttl=stored.ttl)])
    await bench.clock.sleep(HOUR)
    assert kinds(await consumer.consume_all([old, *events(bench.clock.now(), 1)])) == [Duplicate, Processed]


async def test_a_new_event_stays_a_duplicate_when_the_old_marker_would_have_expired():
    bench = Bench()
    _, new = await two_hubs(bench, bench.consumer(), 1)
    await bench.consumer().consume_all(new)
    await bench.clock.sleep(DAY.seconds - HOUR / 2)
    assert kinds(await bench.consumer().consume_all(new)) == [Duplicate]


async def test_a_resubmitted_event_keeps_its_hub():
    bench = Bench()
    consumer = bench.consumer()
    _, [new] = await two_hubs(bench, consumer, 1)
    properties = sent_again(new, "accounts", consumer.name)
    assert not producer_properties(properties)
    carrier = replace(delivery({"amount": 1}, message_id="resubmitted"), properties=properties)
    assert kinds(await consumer.consume_all([received(carrier, 7), new])) == [Processed, Duplicate]


async def test_a_dry_run_tells_the_hubs_apart():
    bench = Bench()
    old, new = await two_hubs(bench, bench.consumer(), 1, 1, 1)
    await bench.consumer().consume(new[1])
    outcomes = await read_only(bench.consumer()).consume_all([old[0], *new])
    assert kinds(outcomes) == [Duplicate, Stale, Duplicate, Stale]


async def test_an_identity_from_the_body_still_detects_a_later_copy():
    bench = Bench()
    consumer = bench.consumer(identity=lambda event: json.loads(event.body)["amount"])
    _, new = await two_hubs(bench, consumer, 1)
    assert kinds(await consumer.consume_all(new)) == [Duplicate]


async def test_a_cloud_event_is_identified_by_its_own_id():
    bench = Bench()
    event = {"specversion": "1.0", "id": "0", "source": "s", "type": "t", "data": {"amount": 1}}
    outcomes = []
    for _ in range(2):
        carrier = replace(delivery(event, message_id=None), enqueued_at=bench.clock.now())
        outcomes.append(await bench.consumer().consume(received(carrier, 0)))
        await bench.clock.sleep(HOUR)
    assert kinds(outcomes) == [Processed, Duplicate]


async def test_entities_named_after_the_message_id_are_both_created():
    bench = creating()
    _, new = await two_hubs(bench, bench.consumer(), 1)
    assert kinds(await bench.consumer().consume_all(new * 2)) == [Processed, Duplicate]


def creating(**fields):
    """Return a bench whose handler creates an entity that is named after the event."""

    async def create(message, work):
        work.create({"id": work.delivery.message_id, **fields})

    return Bench(placement=EntityAsMarker(lambda event: event.message_id, DAY), handler=create)


async def test_a_new_event_does_not_extend_the_life_of_the_old_entity():
    bench = creating(ttl=DAY.seconds)
    _, new = await two_hubs(bench, bench.consumer(), 1)
    await bench.consumer().consume_all(new)

    await bench.clock.sleep(DAY.seconds - HOUR / 2)
    assert await bench.memory.read("1", "0") is None


async def test_a_new_event_stays_a_duplicate_when_the_old_entitys_tombstone_would_have_expired():
    async def erase(message, work):
        await work.get("0")
        work.delete("0")

    bench = creating()
    _, new = await two_hubs(bench, bench.consumer(), 1)
    await bench.consumer(name="erase", handler=erase, placement=InboxMarker(DAY)).consume(delivery())
    await bench.clock.sleep(HOUR)
    await bench.consumer().consume_all(new)

    await bench.clock.sleep(DAY.seconds - HOUR / 2)
    assert kinds(await bench.consumer().consume_all(new)) == [Duplicate]


async def test_a_new_event_does_not_rewrite_an_old_marker_that_never_expires():
    bench = Bench()
    _, new = await two_hubs(bench, bench.consumer(), 1)
    [marker] = documents_with(bench.memory, "type", "marker")
    [etag] = await bench.memory.commit("1", [Replace(marker.id, marker.body, marker.etag)])

    await bench.consumer().consume_all(new)
    assert (await bench.memory.read("1", marker.id)).etag == etag


async def test_each_event_makes_its_own_external_call():
    keys = []

    async def provider(key):
        keys.append(key)

    async def bill(message, work):
        await work.effect("bill", provider, request=message)

    bench = Bench(handler=bill)
    consumer = bench.consumer(effects=(Effect(name="bill"),))
    old, new = await two_hubs(bench, consumer, 1, 2)
    assert kinds(await consumer.consume_all(new + old + new)) == [Processed] * 2 + [Duplicate] * 4
    assert len(keys) == len(set(keys)) == 4
