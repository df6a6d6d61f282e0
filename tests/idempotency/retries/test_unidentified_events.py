"""While an event cannot be identified, the rest of its batch waits. That wait must not harm the healthy events."""

import asyncio
import cProfile
import pstats
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from math import inf

import pytest

from shared.idempotency import Delivery, Holding, TransientFailure, Versions
from shared.idempotency.retries import history
from shared.stores.memory import MemoryStore
from tests.support.effect_bench import LoopClock, run_virtually, virtual_time
from tests.support.failing_app import ORDER, failing_app, history_of
from tests.support.faulty_store import FaultyStore
from tests.support.virtual_host import VirtualHost, now

from .broker import consumer_of


def hub(*, functions=(), parse=None, handler=None, store=None, **options):
    """`parse` and `handler` take an event's number, and return the exception that this function raises, if any."""

    def trip(function, n):
        error_of = {"parse": parse, "handler": handler}.get(function)
        if error_of and (error := error_of(n)):
            raise error("It is down.")

    return VirtualHost(failing_app("on_event_hub", ["parse", *functions], trip, **options), store=store)


def events(numbers, orders=1):
    return [{"order": f"o{1 + n % orders}", "n": n} for n in numbers]


class Database(MemoryStore):
    """Notes which events have committed."""

    def __init__(self, down_until):
        super().__init__("order", clock=LoopClock())
        self.committed = set()
        self._down_until = down_until

    async def commit(self, partition, operations):
        if now() < self._down_until:
            raise TransientFailure("The database is down.")
        etags = await super().commit(partition, operations)
        self.committed |= {operation.id for operation in operations}
        return etags


def hub_with_look_ups(error, needs, *, handler=None, down_until=0):
    """Return a hub in which event `n` cannot be parsed before event `needs(n)`, if any, has committed."""
    store = Database(down_until)

    def parse(n):
        return needs(n) is not None and f"step-{needs(n)}" not in store.committed and error

    return hub(parse=parse, handler=handler, store=store)


def previous(n):
    return n - 1 if n else None


@pytest.mark.parametrize("error", [TransientFailure, KeyError])
@pytest.mark.parametrize("orders", [1, 33])
@virtual_time
async def test_events_that_need_earlier_ones_of_their_batch_are_applied_without_a_pause(error, orders):
    host = hub_with_look_ups(error, previous)
    assert await host.read_batch(events(range(99), orders)) == 0
    assert host.set_aside == {}
    assert await history_of(host.store) == list(range(0, 99, orders))


@pytest.mark.parametrize("error", [TransientFailure, KeyError])
@virtual_time
async def test_an_event_is_not_blamed_if_a_database_outage_holds_back_the_one_that_it_needs(error):
    host = hub_with_look_ups(error, previous, down_until=7200)
    await host.read_batch(events(range(3)))

    assert host.rejections == []
    assert await history_of(host.store) == [0, 1, 2]


@virtual_time
async def test_an_event_does_not_overtake_a_failure_from_before_its_look_up():
    host = hub_with_look_ups(KeyError, {2: 1}.get, handler=lambda n: n == 0 and now() < 5 and TransientFailure)
    await host.read_batch(events(range(3), orders=2))
    assert await history_of(host.store) == [0, 2]


@virtual_time
async def test_events_with_look_ups_follow_an_unreadable_one_within_its_invocation():
    store = Database(down_until=0)

    def parse(n):
        is_unreadable = now() < 1 if n == 0 else f"step-{n - 1}" not in store.committed
        return is_unreadable and TransientFailure

    host = hub(parse=parse, store=store)
    assert await host.read_batch(events(range(4))) < 15
    assert await history_of(store) == [0, 1, 2, 3]


@pytest.mark.parametrize("is_retried", [False, True])
def test_the_work_for_events_with_look_ups_grows_linearly(is_retried):
    async def function_calls(size):
        missed = set()

        def parse(n):
            if is_retried and now() == 0:
                return KeyError
            if n % 2 and n not in missed:
                missed.add(n)
                return KeyError
            return None

        host = hub(parse=parse)
        with cProfile.Profile() as profile:
            await host.read_batch([{"order": f"o{n // 2}", "n": n} for n in range(size)])
        assert host.set_aside == {}
        return pstats.Stats(profile).total_calls

    run_virtually(function_calls(2))  # The first batch also imports modules and fills caches.
    assert run_virtually(function_calls(1000)) < 4.4 * run_virtually(function_calls(250))


@virtual_time
async def test_a_strict_version_is_not_parked_while_its_predecessor_waits_for_an_unreadable_event():
    host = hub(
        parse=lambda n: n == 3 and TransientFailure,
        versions=Versions("n", entity="order", strict=True),
        holding=Holding(longest=timedelta(minutes=10)),
    )
    await host.read_batch([{"order": "o1", "n": 2}, {"order": "o2", "n": 3}, {"order": "o1", "n": 1}])

    assert list(host.set_aside) == [3]
    assert await history_of(host.store) == [1, 2]


@pytest.mark.parametrize(
    ("unreadable", "error", "seconds", "failing"),
    [
        pytest.param(2, TransientFailure, 300, {0}, id="one outage also fails an earlier handler"),
        pytest.param(1, KeyError, 0.5, {2}, id="a later handler meets an outage"),
        pytest.param(0, KeyError, 0.5, {0, 1, 2}, id="the event's own handler meets an outage"),
    ],
)
@virtual_time
async def test_an_unreadable_event_is_no_evidence_against_a_handler(unreadable, error, seconds, failing):
    host = hub(
        parse=lambda n: n == unreadable and now() < seconds and error,
        handler=lambda n: n in failing and now() < 300 and ConnectionError,
    )
    await host.read_batch(events(range(3), orders=3))
    assert host.rejections == []


@virtual_time
async def test_a_batch_waits_for_the_last_of_its_unreadable_events():
    recovers_at = {1: 20, 2: 2}
    host = hub(parse=lambda n: now() < recovers_at.get(n, 0) and RuntimeError)
    await host.read_batch(events(range(4)))
    assert await history_of(host.store) == [0, 1, 2, 3]


@pytest.mark.parametrize("functions", [[], ["effect"]], ids=str)
@virtual_time
async def test_unreadable_events_are_parked_together_if_a_later_one_can_be_read(functions):
    host = hub(functions=functions, parse=lambda n: n < 5 and RuntimeError)
    assert await host.read_batch(events(range(6))) < 60
    assert list(host.set_aside) == [0, 1, 2, 3, 4]
    assert await history_of(host.store) == [5]


@pytest.mark.parametrize(("error", "failing"), [(ConnectionError, 1), (RuntimeError, 4)])
@virtual_time
async def test_failures_at_the_end_of_a_batch_can_be_the_start_of_an_outage(error, failing):
    host = hub(parse=lambda n: n >= 6 - failing and now() < 600 and error)
    await host.read_batch(events(range(6)))
    assert await history_of(host.store) == [0, 1, 2, 3, 4, 5]


@pytest.mark.parametrize(
    ("longest", "registry_is_back", "outage", "parked"),
    [(3600, inf, range(3590, 3750), [5]), (180, 170, range(165, 230), [])],
)
@virtual_time
async def test_the_wait_does_not_count_towards_the_limit_of_other_events(longest, registry_is_back, outage, parked):
    host = hub(
        parse=lambda n: n == 5 and now() < registry_is_back and TransientFailure,
        handler=lambda n: n != 5 and int(now()) in outage and TransientFailure,
        holding=Holding(longest=timedelta(seconds=longest)),
    )
    await host.read_batch(events(range(10), orders=3))
    assert list(host.set_aside) == parked


@virtual_time
async def test_waiting_events_do_not_push_an_unreadable_one_out_of_the_history(monkeypatch):
    monkeypatch.setattr(history, "_MAX_RECORDS", 100)
    host = hub(parse=lambda n: n % 20 == 10 and RuntimeError)
    batches = [events(range(first, first + 20), orders=4) for first in range(0, 220, 20)]

    seconds = await asyncio.gather(*(host.read_batch(batch, within=240) for batch in batches))

    assert max(seconds) < 120
    assert sorted(host.set_aside) == list(range(10, 220, 20))


@pytest.mark.parametrize("errors", [{0: KeyError, 2: TransientFailure}, dict.fromkeys(range(3), KeyError)], ids=str)
@virtual_time
async def test_an_event_is_not_parked_while_its_batch_can_still_apply_it(errors):
    host = hub(handler=lambda n: now() < 600 and errors.get(n))
    asyncio.get_running_loop().call_at(600, host.restart)

    await host.read_batch([*events([0, 1]), {"order": "o2", "n": 2}])

    assert 0 in await history_of(host.store)
    assert host.set_aside == {}


@virtual_time
async def test_transient_types_apply_only_to_the_handler():
    host = hub(parse=lambda n: n == 1 and FileNotFoundError, transient=[OSError])
    assert await host.read_batch(events(range(3))) < 60
    assert list(host.set_aside) == [1]


@virtual_time
async def test_a_batch_keeps_waiting_if_the_old_marker_of_a_recovered_event_cannot_be_read():
    applied = []

    async def handler(message, work):
        applied.append(message["n"])

    def partition(delivery):
        if delivery.message_id == "0" and now() == 0:
            raise RuntimeError("It is down.")
        return ORDER

    store = FaultyStore(MemoryStore("key", clock=LoopClock()))
    store.on_read = [TransientFailure("503")] * 100
    first, second = (Delivery(source="hub", message_id=str(n), body=b'{"n": %d}' % n) for n in range(2))
    first = replace(first, legacy=((replace(first, message_id="old id"),),))

    with pytest.raises(TransientFailure) as raised:
        await consumer_of(handler, partition=partition, store=store, stream=True).consume_all([first, second])

    assert raised.value.is_outage
    assert applied == []


class Registry(LoopClock):
    """A clock that also counts the time for which calls of a registry have blocked the event loop."""

    def __init__(self, seconds_per_failure, down_until):
        super().__init__()
        self.blocked = 0
        self.applied = []
        self._seconds_per_failure = seconds_per_failure
        self._down_until = down_until

    def monotonic(self):
        return super().monotonic() + self.blocked

    def consumer(self, **options):
        async def handler(message, work):
            self.applied.append(message["n"])

        def partition(_delivery):
            if self.monotonic() < self._down_until:
                self.blocked += self._seconds_per_failure
                raise TransientFailure("The registry does not respond.")
            return ORDER

        return consumer_of(handler, partition=partition, stream=True, clock=self, **options)


def batch_of(size):
    return [Delivery(source="hub", message_id=str(n), body=b'{"n": %d}' % n) for n in range(size)]


@pytest.mark.parametrize(("seconds_per_failure", "pause"), [(2, 0.5), (0.1, 0)])
@virtual_time
async def test_other_functions_run_after_each_slow_failure(seconds_per_failure, pause):
    registry = Registry(seconds_per_failure, down_until=inf)
    blocked_at_turns = set()

    async def other_function():
        while True:
            await asyncio.sleep(0.2)
            blocked_at_turns.add(registry.blocked)

    other = asyncio.create_task(other_function())
    with pytest.raises(TransientFailure):
        await registry.consumer().consume_all(batch_of(20), retry_budget=0)
    other.cancel()

    assert now() == pytest.approx(20 * pause)
    assert len(blocked_at_turns) == (20 if pause else 0)


@pytest.mark.parametrize("seconds_per_failure", [2.6, 10])
@virtual_time
async def test_slow_failures_do_not_take_a_batch_past_the_function_timeout(seconds_per_failure):
    registry = Registry(seconds_per_failure, down_until=600)
    consumer = registry.consumer(invocation_limit=270)

    while not registry.applied:
        began = registry.monotonic()
        with suppress(TransientFailure):
            await consumer.consume_all(batch_of(100))
        assert registry.monotonic() - began < 300

    assert registry.applied == list(range(100))
