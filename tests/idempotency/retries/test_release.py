"""When a queue's function releases a failing message, and when the message must wait inside its invocation."""

import asyncio
from datetime import timedelta

import pytest

from shared.idempotency import (
    DeliveryEnded,
    Effect,
    Held,
    Holding,
    NotPerformed,
    Retrying,
    SessionSettings,
    TransientFailure,
    Upsert,
    Versions,
)
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.idempotency.errors import Released
from shared.idempotency.ordering.latest_state import State
from shared.idempotency.retries import loop
from shared.stores.memory import MemoryStore
from tests.support.consumers import latest_state_consumer
from tests.support.counter import delivery, parse
from tests.support.effect_bench import LoopClock, virtual_time
from tests.support.faulty_store import FaultyStore

from .broker import Queue, consumer_of, handler_raising, limits, now
from .traffic import transient

ALWAYS_BUSY = limits(slots=2)
"""One running message takes half of the slots."""
any_failure = pytest.mark.parametrize("error", [KeyError, transient], ids=["bug", "transient"])


def failing(error=KeyError, when=lambda n: True, **changes):
    return consumer_of(handler_raising(lambda n: error() if when(n) else None), **changes)


def of_type(kind, events):
    return [event for event in events if isinstance(event, kind)]


async def run_for(seconds, queue):
    await queue.run(seconds)
    await queue.stop()


def send_healthy(queue, *, every, until):
    for second in range(every, until, every):
        queue.send(at=second)


@any_failure
@pytest.mark.parametrize(("count", "released"), [(7, 0), (8, 1), (16, 9)])
@virtual_time
async def test_messages_are_released_until_fewer_than_half_of_the_slots_are_in_use(error, count, released):
    queue = Queue(limits(), failing(error))
    queue.send(count)
    await run_for(30, queue)
    assert len(queue.released) == released


@any_failure
@virtual_time
async def test_a_quiet_queue_releases_nothing(error):
    queue = Queue(limits(), failing(error, lambda n: now() < 1500))
    for n in range(7):
        queue.send(at=n * 100)
    await queue.run()
    assert (queue.released, len(queue.completed)) == ([], 7)


@virtual_time
async def test_sixteen_early_messages_do_not_stop_a_queue():
    """Each waits for a document that a later message creates."""

    async def handler(message, work):
        await asyncio.sleep(0.1)
        if message["n"] >= 16:
            work.create({"id": "opened"})
        elif not await work.get("opened"):
            raise TransientFailure("The account is not open yet.")

    queue = Queue(limits(), consumer_of(handler))
    for n in range(32):
        queue.send(partition_key=str(n % 16))
    await run_for(3600, queue)
    assert max(queue.completed[n] for n in range(16, 32)) < 1
    assert max(queue.completed[n] for n in range(16)) < 61


@any_failure
@virtual_time
async def test_a_waiting_message_is_released_as_soon_as_the_function_becomes_busy(error):
    events = []
    queue = Queue(limits(), failing(error, lambda n: n == 0, hook=events.append))
    queue.send()
    queue.send(6, at=16)
    await queue.run(20)
    assert queue.released == []
    queue.send(7, at=20)
    await run_for(0.01, queue)
    assert queue.released == [(0, 1)]


@any_failure
@virtual_time
async def test_waking_a_message_that_must_wait_does_not_change_its_retries(error):
    async def tries(bursts):
        times, start = [], now()

        def fails(n):
            if n == 0:
                times.append(round(now() - start, 3))
            return n == 0

        queue = Queue(limits(1), failing(error, fails))
        queue.send(at=start)
        for burst in bursts:
            queue.send(8, at=start + burst)
        await queue.run()
        return times

    assert await tries([2, 5, 20, 21]) == await tries([])


@any_failure
@virtual_time
async def test_the_last_ten_deliveries_wait_during_an_outage(error):
    queue = Queue(ALWAYS_BUSY, failing(error))
    queue.send(used=87)
    await queue.run()
    assert queue.released == [(0, 88), (0, 89), (0, 90)]
    assert queue.messages[0].settlements == ["abandon"] * 10


@pytest.mark.parametrize(("used", "released"), [(8, [(0, 9)]), (9, [])])
@virtual_time
async def test_nothing_is_released_on_the_last_delivery(used, released):
    queue = Queue(limits(10, slots=2), failing(when=lambda n: n == 0 and now() < 30))
    queue.send(at=10, used=used)
    queue.send(3)
    await queue.run()
    assert (queue.released, queue.dead) == (released, {})


@virtual_time
async def test_a_short_outage_loses_nothing_if_there_is_only_one_delivery():
    queue = Queue(limits(1), failing(when=lambda n: 5 < now() < 25))
    for n in range(120):
        queue.send(at=n / 4)
    await queue.run()
    assert (queue.released, queue.dead) == ([], {})


@virtual_time
async def test_a_bug_is_rejected_on_its_tenth_delivery_while_others_succeed():
    queue = Queue(ALWAYS_BUSY, failing(when=lambda n: n == 0))
    queue.send()
    send_healthy(queue, every=10, until=900)
    await queue.run()
    assert queue.messages[0].deliveries == 10
    assert queue.dead[0].startswith("Failed: KeyError in ")


@pytest.mark.parametrize(("used", "deliveries"), [(0, 11), (30, 41)])
@virtual_time
async def test_a_transient_failure_is_rejected_when_both_its_age_and_its_deliveries_reach_longest(used, deliveries):
    queue = Queue(ALWAYS_BUSY, failing(transient, lambda n: n == 0, holding=Holding(longest=timedelta(minutes=10))))
    queue.send(used=used)
    send_healthy(queue, every=10, until=900)
    await queue.run()
    assert f"gave up after {deliveries} deliveries" in queue.dead[0]


@virtual_time
async def test_a_resubmitted_message_is_not_rejected_for_its_earlier_failures():
    consumer = failing(when=lambda n: n == 0)
    for _ in range(2):
        queue = Queue(ALWAYS_BUSY, consumer)
        queue.send(at=now())
        await queue.run(1)
        assert not queue.dead
        send_healthy(queue, every=10, until=900)
        await queue.run()
        assert list(queue.dead) == [0]


@any_failure
@pytest.mark.parametrize(
    ("queue_limits", "declared"),
    [
        pytest.param(limits(prefetch_count=1), {}, id="prefetch"),
        pytest.param(limits(prefetch_count=None), {}, id="unknown prefetch"),
        pytest.param(limits(lock=19), {}, id="short lock"),
        pytest.param(limits(9), {}, id="nine deliveries"),
        pytest.param(limits(), {"holding": Holding(release=False)}, id="release=False"),
        pytest.param(limits(), {"holding": Holding(seconds=60)}, id="explicit seconds"),
        pytest.param(limits(), {"holding": Holding(tries=3)}, id="explicit tries"),
        pytest.param(limits(), {"sessions": SessionSettings(100)}, id="session"),
    ],
)
@virtual_time
async def test_nothing_is_released_where_that_is_not_known_to_be_safe(queue_limits, declared, error):
    queue = Queue(queue_limits, failing(error, lambda n: n >= 30, **declared))
    queue.send(46)
    await run_for(5, queue)
    assert (queue.released, len(queue.completed)) == ([], 30)


@virtual_time
async def test_strict_versions_that_wait_for_the_first_are_all_applied():
    versions = Versions(lambda message: int(message.message_id) + 1, strict=True)
    queue = Queue(limits(11), failing(transient, lambda n: now() < 200, versions=versions))
    queue.send(24, partition_key="one")
    await queue.run()
    assert list(queue.completed) == list(range(24))


@pytest.mark.parametrize(
    ("first", "error"), [(2, None), (1, transient), (1, KeyError)], ids=["early", "transient", "bug"]
)
@virtual_time
async def test_a_strict_version_is_released_after_a_minute_and_from_then_on_at_once(first, error):
    times, versions = [], Versions(lambda message: first, strict=True)

    def note_release(event):
        if isinstance(event, Retrying) and event.released:
            times.append(now())

    queue = Queue(ALWAYS_BUSY, failing(error, versions=versions, hook=note_release))
    queue.send()
    await run_for(250, queue)
    assert 60 <= times[0] < 95
    assert times[2] - times[1] == pytest.approx(60, abs=1)


@virtual_time
async def test_a_database_outage_releases_and_rejects_nothing():
    store = FaultyStore(MemoryStore("key", clock=LoopClock()))
    queue = Queue(limits(), failing(when=lambda n: False, store=store, holding=Holding(longest=timedelta(minutes=1))))
    queue.send(30)
    queue.send(30, at=5)
    await queue.run(1)
    store.on_commit = store.on_read = [transient() for _ in range(1000)]
    asyncio.get_running_loop().call_at(600, store.on_commit.clear)
    await queue.run()
    assert (queue.released, queue.dead) == ([], {})
    assert min(queue.completed[n] for n in range(30, 60)) > 600


@virtual_time
async def test_releasing_stops_after_ten_thousand_releases_and_resumes_after_a_success(monkeypatch):
    assert loop.MAX_RELEASES == 10_000
    monkeypatch.setattr(loop, "MAX_RELEASES", 20)

    def parse_or_fail(message):
        return {"good": {"n": 0}}[message.message_id]

    consumer = failing(when=lambda n: False, partition=lambda message: str(parse_or_fail(message)))

    async def is_released():
        with pytest.raises((Released, KeyError)) as raised:
            await consumer.consume_all([delivery()], queue=ALWAYS_BUSY)
        return raised.type is Released

    assert all([await is_released() for _ in range(20)])
    assert not await is_released()
    await consumer.consume(delivery(raw=b'{"n": 0}', message_id="good"))
    assert await is_released()


@pytest.mark.parametrize(("size", "releases_until_warning"), [(100_000, 2), (70_000, 3), (60_000, 98)])
@virtual_time
async def test_a_consumer_warns_once_when_the_host_may_hold_100_mb_and_keeps_releasing(
    size, releases_until_warning, caplog, monkeypatch
):
    """The host keeps 2 KB for each release, and the body only if it is larger than 64 KB."""
    assert loop._KEPT_BEFORE_WARNING == 100_000_000
    monkeypatch.setattr(loop, "_KEPT_BEFORE_WARNING", 200_000)
    warn_once.cache_clear()
    consumer = failing(transient, when=lambda n: n == 1)
    message = delivery(raw=b'{"n": 1}'.ljust(size))

    async def warnings_after(releases):
        for _ in range(releases):
            with pytest.raises(Released):
                await consumer.consume_all([message], queue=ALWAYS_BUSY)
        return caplog.text.count("restart the app")

    assert await warnings_after(releases_until_warning - 1) == 0
    await consumer.consume(delivery(raw=b'{"n": 0}', message_id="good"))  # A success frees nothing.
    assert await warnings_after(1) == 1
    assert await warnings_after(5) == 1


@any_failure
@virtual_time
async def test_a_released_message_is_reported_as_retrying_and_has_no_settlement_or_outcome(error):
    events = []
    queue = Queue(ALWAYS_BUSY, failing(error, hook=events.append))
    queue.send()
    await run_for(30, queue)
    assert [(event.released, event.delay) for event in of_type(Retrying, events)] == [(True, 60)]
    assert [(event.outcome, type(event.error)) for event in of_type(DeliveryEnded, events)] == [(None, type(error()))]
    assert queue.messages[0].settlements == []


@virtual_time
async def test_an_outage_in_which_everything_raises_is_reported_as_failing_code():
    events = []
    queue = Queue(ALWAYS_BUSY, failing(when=lambda n: now() > 100, hook=events.append))
    send_healthy(queue, every=5, until=300)
    await queue.run(135)
    events.clear()
    await run_for(120, queue)
    assert len(of_type(Held, events)) == len(of_type(Retrying, events)) > 20
    assert {event.others_got_through for event in of_type(Held, events)} == {False}


@virtual_time
async def test_a_single_bad_message_is_not_reported_as_failing_code():
    events = []
    queue = Queue(ALWAYS_BUSY, failing(when=lambda n: n == 0, hook=events.append))
    queue.send(at=30)
    send_healthy(queue, every=5, until=300)
    await run_for(300, queue)
    assert [event.others_got_through for event in of_type(Held, events)] == [True] * 5


@pytest.mark.parametrize(
    ("queue_limits", "count", "advice"),
    [
        (limits(5), 16, ["maxDeliveryCount is 5"]),
        (limits(10), 16, ["maxDeliveryCount is 10"]),
        (limits(prefetch_count=32), 16, ["prefetchCount is 32"]),
        (limits(5), 7, []),
        (limits(), 16, []),
    ],
)
@virtual_time
async def test_a_setting_that_prevents_release_is_logged_once(caplog, queue_limits, count, advice):
    warn_once.cache_clear()
    queue = Queue(queue_limits, failing(transient))
    queue.send(count)
    await run_for(100, queue)
    assert len(caplog.messages) == len(advice)
    assert all(text in message for text, message in zip(advice, caplog.messages, strict=True))


def charging(charge, **changes):
    async def handler(message, work):
        await work.effect("charge", charge, request=message)

    return consumer_of(handler, effects=[Effect(name="charge")], **changes)


@virtual_time
async def test_a_providers_error_is_released_and_gives_up_its_claim():
    async def refuse(key):
        raise NotPerformed("The provider is busy.")

    async def accept(key):
        return "charged"

    store = MemoryStore("key", clock=LoopClock())
    queue = Queue(ALWAYS_BUSY, charging(refuse, store=store))
    queue.send()
    await run_for(1, queue)
    assert queue.released == [(0, 1)]
    elsewhere = Queue(ALWAYS_BUSY, charging(accept, store=store))
    elsewhere.send()
    await run_for(1, elsewhere)
    assert list(elsewhere.completed) == [0]


async def meet_a_busy_claim(events):
    """Deliver a message while another instance makes its external call, which takes 20 seconds."""
    calls, store = [], MemoryStore("key", clock=LoopClock())

    async def charge(key):
        calls.append(key)
        await asyncio.sleep(20)

    owner = Queue(ALWAYS_BUSY, charging(charge, store=store))
    copy = Queue(ALWAYS_BUSY, charging(charge, store=store, hook=events.append))
    owner.send()
    copy.send(at=1)
    await copy.run()
    return copy, calls


@virtual_time
async def test_a_message_that_another_worker_has_claimed_is_released():
    copy, calls = await meet_a_busy_claim([])
    assert (copy.released, copy.messages[0].settlements, len(calls)) == ([(0, 1)], ["complete"], 1)


@virtual_time
async def test_a_message_that_is_released_for_a_busy_claim_has_no_outcome():
    await meet_a_busy_claim(events := [])
    assert of_type(DeliveryEnded, events)[0].outcome is None


@virtual_time
async def test_exhausted_conflict_reruns_are_released_and_give_up_their_claim():
    calls, store = [], MemoryStore("key", clock=LoopClock())
    await store.commit("0", [Upsert("total", {"id": "total"})])

    async def charge(key):
        calls.append(key)

    async def handler(message, work):
        await work.effect("charge", charge, request=message)
        total = await work.get("total")
        if now() < 2:
            await store.commit("0", [Upsert("total", {"id": "total"})])
        work.replace(total)

    for start, released in ((0, [(0, 1)]), (2, [])):
        queue = Queue(ALWAYS_BUSY, consumer_of(handler, store=store, effects=[Effect(name="charge")]))
        queue.send(at=start)
        await run_for(2.5, queue)
        assert queue.released == released
    assert (list(queue.completed), len(calls)) == ([0], 1)


def send_events(queue, count, **options):
    body = [{"specversion": "1.0", "id": str(n), "source": "/s", "type": "t", "data": {"n": n}} for n in range(count)]
    queue.send(body=body, content_type="application/cloudevents-batch+json", **options)


def own_partition(event):
    return event.message_id


@pytest.mark.parametrize(
    ("partition", "runs"),
    [(own_partition, [0, 1, 2, 1]), (lambda event: "one", [0, 1, 1, 2])],
    ids=["many keys", "one key"],
)
@virtual_time
async def test_a_body_with_several_events_is_released_whole_and_applies_each_once(partition, runs):
    ran = []

    def fails(n):
        ran.append(n)
        return n == 1 and now() < 30

    queue = Queue(ALWAYS_BUSY, failing(when=fails, partition=partition))
    send_events(queue, 3)
    await queue.run()
    assert (queue.released, queue.messages[0].settlements, ran) == ([(0, 1)], ["complete"], runs)


@virtual_time
async def test_a_body_is_not_released_if_one_of_its_events_meets_a_database_outage():
    events, store = [], FaultyStore(MemoryStore("key", clock=LoopClock()))
    store.on_commit = [transient() for _ in range(100)]
    consumer = failing(when=lambda n: n == 0, partition=own_partition, store=store, hook=events.append)
    queue = Queue(ALWAYS_BUSY, consumer)
    send_events(queue, 2)
    await run_for(250, queue)
    assert (queue.released, queue.messages[0].settlements) == ([], ["abandon"])
    assert not any(event.released for event in of_type(Retrying, events))


@virtual_time
async def test_a_latest_state_consumer_releases_a_failing_message():
    def state(message):
        return State({"id": "price", "share": 1 / (message["n"] >= 20 or now() > 30)}, message["n"])

    store, clock = MemoryStore("key"), LoopClock()
    consumer = latest_state_consumer(
        name="prices", parse=parse, partition=own_partition, state=state, store=store, clock=clock
    )
    queue = Queue(limits(), consumer)
    queue.send(40)
    await queue.run()
    assert max(queue.completed[n] for n in range(20, 40)) == 0
    assert len(queue.completed) == 40
