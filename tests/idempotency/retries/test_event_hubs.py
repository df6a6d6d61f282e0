"""An event hub cannot release an event, so a failing one stops its partition until it succeeds or is parked."""

import asyncio
import io
import itertools
import random
from dataclasses import replace
from math import inf
from unittest.mock import Mock

import pytest

from shared.idempotency import DeliveryEnded, Effect, Held, Holding, NotPerformed, Retrying, TransientFailure, Versions
from shared.idempotency.database.partition_key import PartitionKey
from shared.idempotency.ordering.latest_state import State
from shared.idempotency.retries import history
from shared.idempotency.retries.failure_records import first_failure
from shared.stores.memory import MemoryStore
from tests.support.consumers import latest_state_consumer
from tests.support.counter import delivery, parse
from tests.support.effect_bench import START, LoopClock, virtual_time
from tests.support.faulty_store import FaultyStore
from tests.support.memory_queries import documents_with

from .broker import consumer_of, handler_raising, now
from .hub import Hub

HOUR = 3600
FULL_WAIT = 45
"""Seconds that an event pauses in three invocations: 1, 2, 4 and 8 in each."""
any_keys = pytest.mark.parametrize("key", [str, lambda n: "one"], ids=["many keys", "one key"])


class Stream(Hub):
    """A hub whose handler raises `errors[n]` for event n. It takes no time, and logs each event in a document."""

    def __init__(self, errors, **options):
        self.errors, self.events = errors, []
        self.memory = MemoryStore("key", clock=LoopClock())
        self.store = FaultyStore(self.memory)
        super().__init__(
            lambda: consumer_of(self.handle, store=self.store, stream=True, hook=self.events.append), **options
        )

    async def handle(self, message, work):
        n = message["n"]
        if error := self.errors.get(n):
            raise error()
        log = await work.get("log") or {"id": "log", "events": []}
        work.upsert(log | {"events": [*log["events"], n]})

    async def applied(self):
        """Return the committed events, in the order of their commits within each key."""
        return [n for log in documents_with(self.memory, "id", "log") for n in log.body["events"]]

    async def learn(self, error=KeyError):
        """Have one event parked for an exception, and forget the counts."""
        self.errors[-2] = error
        assert FULL_WAIT < await self.read([-2, -1]) < 2 * FULL_WAIT
        assert list(self.parked) == [-2]
        self.parked.clear()
        self.events.clear()


def raise_elsewhere():
    raise KeyError


@any_keys
@pytest.mark.parametrize("error", [KeyError, IndexError, TypeError, ValueError, AttributeError, ZeroDivisionError])
@virtual_time
async def test_only_the_first_event_with_a_fault_gets_the_full_wait(key, error):
    hub = Stream({3: error}, key=key)
    await hub.learn(error)
    assert await hub.read(range(10)) == 0
    assert list(hub.parked) == [3]
    assert "an earlier event was rejected for the same exception" in hub.parked[3]


@any_keys
@pytest.mark.parametrize("bad", [{0}, {5}, {8}, {9}, {0, 9}, {2, 5}, {2, 3, 4}, {7, 8, 9}, {1, 3, 5, 7}], ids=str)
@virtual_time
async def test_a_known_fault_is_parked_without_a_pause_anywhere_in_a_batch(key, bad):
    hub = Stream(dict.fromkeys(bad, KeyError), key=key)
    await hub.learn()
    assert await hub.read(range(10)) == 0
    assert hub.parked.keys() == bad
    assert await hub.applied() == [n for n in range(-1, 10) if n not in bad]


@pytest.mark.parametrize("keys", [1, 3, 50])
@virtual_time
async def test_known_faults_at_random_places_never_pause_a_stream(keys):
    chance = random.Random(keys)  # noqa: S311
    bad = {n for n in range(600) if chance.random() < 0.08}
    hub = Stream(dict.fromkeys(bad, KeyError), key=lambda n: str(max(n, 0) % keys))
    await hub.learn()
    assert [await hub.read(range(first, first + 20)) for first in range(0, 600, 20)] == [0] * 30
    assert hub.parked.keys() == bad
    healthy = [n for n in range(600) if n not in bad]
    assert await hub.applied() == [-1, *sorted(healthy, key=lambda n: n % keys)]


@any_keys
@pytest.mark.parametrize("position", [3, 9])
@virtual_time
async def test_an_event_that_meets_a_known_fault_only_once_is_processed(key, position):
    hub = Stream({1: KeyError, position: lambda: hub.errors.pop(position) and KeyError()}, key=key)
    await hub.learn()
    await hub.read(range(10))
    assert list(hub.parked) == [1]


@any_keys
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (KeyError, TypeError),
        (KeyError, raise_elsewhere),
        (ConnectionError, ConnectionError),
        (RuntimeError, RuntimeError),
        (io.UnsupportedOperation,) * 2,
    ],
    ids=["another exception", "another place", "a network error", "a runtime error", "both ValueError and OSError"],
)
@virtual_time
async def test_other_faults_get_the_full_wait(key, first, second):
    hub = Stream({3: second}, key=key)
    await hub.learn(first)
    assert await hub.read(range(10)) > FULL_WAIT
    assert list(hub.parked) == [3]


@any_keys
@virtual_time
async def test_a_network_error_right_behind_a_known_fault_is_not_parked_with_it(key):
    hub = Stream({3: KeyError, 4: ConnectionError}, key=key)
    await hub.learn()
    asyncio.get_running_loop().call_later(20, hub.errors.pop, 4)
    await hub.read(range(10))
    assert list(hub.parked) == [3]


@virtual_time
async def test_an_overtaken_event_is_never_applied_late():
    hub = Stream({3: KeyError, 4: lambda: hub.errors.pop(4) and KeyError()}, key=lambda n: "one")
    await hub.learn()
    await hub.read(range(10))
    assert (list(hub.parked), await hub.applied()) == ([3, 4], [-1, 0, 1, 2, 5, 6, 7, 8, 9])


@virtual_time
async def test_an_event_that_fails_behind_an_overtaken_one_is_judged_once():
    hub = Stream({3: KeyError, 5: ConnectionError}, key=lambda n: "one")
    await hub.learn()
    await hub.read(range(10), within=1)
    retries = [event.delay for event in hub.events if isinstance(event, Retrying) and event.delivery.message_id == "5"]
    assert retries == [1, 2, 4, 8]
    assert sum(isinstance(event, Held) for event in hub.events) == 1


@virtual_time
async def test_a_fault_is_known_for_one_hour_after_the_full_wait():
    hub = Stream({0: KeyError, 2: KeyError})
    await hub.learn()
    await asyncio.sleep(HOUR - 1)
    assert await hub.read([0, 1]) == 0
    await asyncio.sleep(2)
    assert await hub.read([2, 3]) > FULL_WAIT


@virtual_time
async def test_a_fault_is_not_remembered_from_an_event_that_skipped_the_full_wait():
    hub = Stream({0: KeyError, 1: TypeError, 3: TypeError}, key=lambda n: "one")
    await hub.read([0, 1, 2])
    assert list(hub.parked) == [0, 1]
    assert await hub.read([3, 4]) > FULL_WAIT


@any_keys
@pytest.mark.parametrize("size", [1, 5])
@virtual_time
async def test_a_bad_deployment_parks_nothing_before_longest(key, size):
    """A new worker cannot tell its very first event from a bad one, so that one is parked."""
    hub = Stream(dict.fromkeys(range(-1, size), KeyError), key=key)
    asyncio.get_running_loop().call_later(HOUR - 120, hub.errors.clear)
    assert FULL_WAIT < await hub.read([-1]) < 2 * FULL_WAIT
    await hub.read(range(size))
    assert HOUR - 120 <= now() < HOUR
    assert list(hub.parked) == [-1]
    assert {event.others_got_through for event in hub.events if isinstance(event, Held)} == {False}


@any_keys
@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("size", [1, 5])
@virtual_time
async def test_an_outage_that_looks_like_a_bug_parks_at_most_one_event(key, is_known, size):
    hub = Stream(dict.fromkeys(range(2 * size), KeyError), key=key)
    await (hub.learn() if is_known else hub.read([-1]))
    asyncio.get_running_loop().call_later(HOUR - 120, hub.errors.clear)
    await hub.read(range(size))
    await hub.read(range(size, 2 * size))
    assert list(hub.parked) == ([0] if size == 1 else [])


@pytest.mark.parametrize("seconds", range(50, 70, 3))
@virtual_time
async def test_the_partitions_of_a_hub_share_the_one_event_that_such_an_outage_parks(seconds):
    async def handler(message, work):
        await asyncio.sleep(0.1)
        if message["n"] >= 0 and now() < seconds:
            raise KeyError

    hub = Hub(lambda: consumer_of(handler, stream=True), key=lambda n: str(n // 2))
    await hub.read([-1])
    await asyncio.gather(*(hub.read([n, n + 1]) for n in range(0, 16, 2)))
    assert len(hub.parked) <= 1


@virtual_time
async def test_a_hanging_event_of_a_consumer_that_cannot_probe_is_parked_although_many_wait_behind_it():
    async def handler(message, work):
        await asyncio.sleep(HOUR if message["n"] == 5 else 0.1)

    options = {"stream": True, "timeout": 5, "effects": [Effect(name="charge")]}
    hub = Hub(lambda: consumer_of(handler, **options), key=lambda n: str(n % 10))
    assert await hub.read(range(60)) < 120
    assert list(hub.parked) == [5]


@pytest.mark.parametrize(("effects", "waits"), [([], False), ([Effect(name="charge")], True)], ids=["none", "one"])
@virtual_time
async def test_only_a_consumer_without_effects_tries_an_event_ahead_of_one_with_a_known_fault(effects, waits):
    async def handler(message, work):
        if message["n"] in (0, 10):
            raise KeyError

    hub = Hub(lambda: consumer_of(handler, stream=True, effects=effects), key=lambda n: str(min(n, 10)))
    await hub.read([0, 1])

    assert (await hub.read([10, 11]) > 0) is waits
    assert list(hub.parked) == [0, 10]


@virtual_time
async def test_a_hanging_event_at_the_end_of_a_batch_is_not_taken_for_a_network_error():
    async def handler(message, work):
        await asyncio.sleep(HOUR if message["n"] == 4 else 0.1)

    hub = Hub(lambda: consumer_of(handler, stream=True, timeout=5))
    assert await hub.read(range(5)) < 120
    assert list(hub.parked) == [4]


@virtual_time
async def test_only_an_event_that_waits_is_reported_as_behind_another():
    hub = Stream({1: KeyError}, key=lambda n: "one")
    await hub.read(range(3), within=1)
    ended = [event for event in hub.events if isinstance(event, DeliveryEnded)]
    assert [event.behind and event.behind.message_id for event in ended] == [None, None, "1"]


@virtual_time
async def test_outside_a_stream_the_last_failures_of_a_batch_wait_for_an_outage_to_end():
    async def handler(message, work):
        if message["n"] > 1 and now() < 600:
            raise ConnectionError

    body_with_several_events = Hub(lambda: consumer_of(handler))
    await body_with_several_events.read(range(4))
    assert not body_with_several_events.parked


@virtual_time
async def test_a_lone_content_error_is_parked_if_an_event_was_committed_since_the_last_one():
    hub = Stream({0: KeyError, 2: KeyError, 4: TypeError, 5: TypeError, 7: ConnectionError})
    waits = [await hub.read([n]) for n in range(8)]
    assert list(hub.parked) == [0, 2, 4, 5, 7]
    assert [n for n, wait in enumerate(waits) if wait >= HOUR] == [5, 7]
    assert FULL_WAIT < waits[0] == waits[2] == waits[4] < 2 * FULL_WAIT


@pytest.mark.parametrize(("earlier_events", "parked"), [([], []), ([0], [1])], ids=["new worker", "after a success"])
@virtual_time
async def test_a_lone_strict_version_is_parked_early_only_after_a_success(earlier_events, parked):
    handler = handler_raising(lambda n: KeyError() if n == 1 else None)
    hub = Hub(lambda: consumer_of(handler, stream=True, versions=Versions(lambda event: 1, strict=True)))
    for n in earlier_events:
        await hub.read([n])
    await hub.read([1], within=600)
    assert list(hub.parked) == parked


@virtual_time
async def test_a_lone_event_is_not_parked_early_while_its_content_error_changes():
    errors = itertools.cycle([KeyError] * 7 + [TypeError] * 7)
    hub = Stream({1: lambda: next(errors)()})
    await hub.read([0])
    assert await hub.read([1]) >= HOUR


@pytest.mark.parametrize(
    ("error", "bad", "seconds", "is_parked"),
    [
        (KeyError, range(5), lambda n: n < 5, True),
        (ConnectionError, range(5), lambda n: n >= 5, True),
        (ConnectionError, range(5), lambda n: n < 5, False),
        (ConnectionError, range(5, 10), lambda n: n < 5, False),
        (RuntimeError, range(7, 10), lambda n: n >= 7, True),
        (RuntimeError, range(6, 10), lambda n: n >= 6, False),
        (ConnectionError, range(7, 10), lambda n: n >= 7, False),
        (TimeoutError, range(7, 10), lambda n: n >= 7, False),
    ],
    ids=[
        "content errors before a success",
        "a later event succeeds afterwards",
        "later events succeeded before",
        "only earlier events succeed afterwards",
        "three failures",
        "four failures",
        "three connection errors",
        "three timeouts of a client",
    ],
)
@virtual_time
async def test_which_successes_of_a_batch_count_against_its_failures(error, bad, seconds, is_parked):
    async def handler(message, work):
        await asyncio.sleep(seconds(message["n"]))
        if message["n"] in bad and now() < 600:
            raise error

    hub = Hub(lambda: consumer_of(handler, stream=True))
    await hub.read(range(10))
    assert list(hub.parked) == (list(bad) if is_parked else [])


@virtual_time
async def test_a_failure_just_before_an_outage_ends_is_not_parked_for_the_successes_after_it():
    async def handler(message, work):
        await asyncio.sleep(40 if message["n"] < 2 else 50)
        if now() < 200:
            raise ConnectionError

    hub = Hub(lambda: consumer_of(handler, stream=True))
    await hub.read(range(10))
    assert not hub.parked


@pytest.mark.parametrize("error", [KeyError, lambda: TransientFailure("Not yet.", retry_after=30)])
@virtual_time
async def test_a_resubmitted_event_gets_the_full_time_again(error):
    hub = Stream({0: error})
    await hub.read([0])
    del hub.parked[0]
    asyncio.get_running_loop().call_later(120, hub.errors.clear)
    await hub.read([0])
    assert not hub.parked


@any_keys
@virtual_time
async def test_random_network_errors_park_nothing(key):
    chance = random.Random(1)  # noqa: S311

    async def handler(message, work):
        if message["n"] == -2 or (message["n"] >= 0 and chance.random() < 0.1):
            raise ConnectionError

    hub = Hub(lambda: consumer_of(handler, stream=True), key=key)
    await hub.read([-2, -1])
    for first in range(0, 1000, 20):
        await hub.read(range(first, first + 20))
    assert list(hub.parked) == [-2]


@virtual_time
async def test_a_latest_state_consumer_parks_a_known_fault_without_a_pause():
    def state(message):
        return State({"id": "price", "share": 1 / (message["n"] % 5)}, message["n"])

    store, clock = MemoryStore("key"), LoopClock()
    consumer = latest_state_consumer(
        name="prices", parse=parse, partition=lambda event: "1", state=state, store=store, clock=clock, stream=True
    )
    hub = Hub(lambda: consumer)
    assert await hub.read(range(3)) > FULL_WAIT
    assert await hub.read(range(3, 11)) == 0
    assert list(hub.parked) == [0, 5, 10]


@any_keys
@virtual_time
async def test_a_cancelled_task_of_the_handler_is_an_unexpected_exception(key):
    async def handler(message, work):
        if message["n"] in (0, 9):
            task = asyncio.create_task(asyncio.sleep(1))
            task.cancel()
            await task

    hub = Hub(lambda: consumer_of(handler, stream=True), key=key)
    assert FULL_WAIT < await hub.read(range(5)) < 2 * FULL_WAIT
    assert FULL_WAIT < await hub.read(range(5, 10)) < 2 * FULL_WAIT
    assert list(hub.parked) == [0, 9]


@pytest.mark.parametrize(
    "error", [RuntimeError, lambda: TransientFailure("Not yet.", retry_after=30)], ids=["bug", "transient"]
)
@pytest.mark.parametrize("restart_every", [inf, 45 * 60])
@virtual_time
async def test_longest_bounds_a_lone_failure_also_across_restarts(error, restart_every):
    hub = Stream({1: error}, restart_every=restart_every)
    assert HOUR <= await hub.read([1]) < HOUR + 120
    assert list(hub.parked) == [1]


@pytest.mark.parametrize("definition", ["/id", "/hotel/number:number", "/tenant,/number:number", "/tenant,/id"])
@virtual_time
async def test_longest_holds_across_restarts_with_any_partition_key(definition):
    store = MemoryStore(definition, clock=LoopClock())
    partition = PartitionKey.parse(definition).placeholder("0")

    def state(message):
        raise RuntimeError

    def consumer():
        return latest_state_consumer(
            name="prices",
            parse=parse,
            partition=lambda event: partition,
            state=state,
            store=store,
            clock=LoopClock(),
            stream=True,
        )

    hub = Hub(consumer, restart_every=45 * 60)
    assert HOUR <= await hub.read([0]) < HOUR + 120
    assert list(hub.parked) == [0]


@virtual_time
async def test_a_failure_that_ends_within_five_minutes_stores_no_record():
    hub = Stream({0: RuntimeError})
    asyncio.get_running_loop().call_later(280, hub.errors.clear)
    await hub.read([0])
    assert hub.store.calls.count("commit") == 1


async def test_a_resubmitted_event_does_not_inherit_the_stored_time():
    store, event, longest = MemoryStore("key"), replace(delivery(), enqueued_at=START), Holding().longest
    later = START + longest
    assert await first_failure(store, "test", event, START, longest) == START
    assert await first_failure(store, "test", event, later, longest) == START
    assert await first_failure(store, "test", replace(event, enqueued_at=later), later, longest) == later


@any_keys
@pytest.mark.parametrize("restart_every", [inf, 45 * 60])
@virtual_time
async def test_a_database_outage_parks_nothing(key, restart_every):
    hub = Stream({}, key=key, restart_every=restart_every)
    hub.store.on_read = [TransientFailure("The database is down.", retry_after=30) for _ in range(2000)]
    asyncio.get_running_loop().call_later(2 * HOUR, hub.store.on_read.clear)
    assert 2 * HOUR <= await hub.read(range(3)) < inf
    assert (hub.parked, await hub.applied()) == ({}, [0, 1, 2])


class LookAlikes(Hub):
    """A hub whose events have no id, and the same body, key and time. Only their position and `differences` vary."""

    def __init__(self, differences, error):
        self._differences = differences
        self._error = error
        store = MemoryStore("key", clock=LoopClock())
        super().__init__(lambda: consumer_of(self._handle, store=store, stream=True, identity=self._type_of))

    def _event(self, n, attempt, sent):
        event = replace(super()._event(0, attempt, sent), message_id=None, **self._differences[n])
        position = {"SequenceNumber": n, "Offset": 100 * n, "OffsetString": str(100 * n)}
        annotations = {"x-opt-sequence-number": n, "x-opt-offset": str(100 * n)}
        return replace(event, system_properties={**event.system_properties, **position, **annotations})

    def _type_of(self, event):
        return {**event.properties, **event.attributes, **event.system_properties}["type"]

    async def _handle(self, _message, work):
        if self._type_of(work.delivery) == "bad":
            raise self._error("price")


@pytest.mark.parametrize("field", ["properties", "attributes", "system_properties"])
@virtual_time
async def test_a_healthy_twin_does_not_restart_the_time_of_a_failing_event(field):
    hub = LookAlikes([{field: {"type": "good"}}, {field: {"type": "bad"}}], TransientFailure)
    assert HOUR <= await hub.read([0, 1]) < HOUR + 120
    assert list(hub.parked) == [1]


@virtual_time
async def test_the_copies_of_a_bad_event_in_one_batch_share_their_tries():
    hub = LookAlikes([{"properties": {"type": "bad"}}] * 5, KeyError)
    assert await hub.read(range(5)) < 2 * FULL_WAIT
    assert list(hub.parked) == [0, 1, 2, 3, 4]


@virtual_time
async def test_an_event_that_waits_is_hashed_once_in_an_invocation(monkeypatch):
    monkeypatch.setattr(history, "name_of", Mock(wraps=history.name_of))
    hub = LookAlikes([{"properties": {"type": type}} for type in ("bad", "second", "third")], KeyError)

    await hub.read(range(3))

    hashed = [(event.properties["type"], event.attempt) for (event,), _ in history.name_of.call_args_list]
    assert len(hashed) == len(set(hashed)) > 3


def charging(is_refused, seconds=lambda n: 0.1, effect=lambda n: "charge", **options):
    """Return a hub whose handler makes one external call for each event."""

    async def handler(message, work):
        async def charge(key):
            refused = is_refused(message["n"])
            await asyncio.sleep(seconds(message["n"]))
            if refused:
                raise NotPerformed("The provider returned an error.", retry_after=30)

        await work.effect(effect(message["n"]), charge, request=message)

    effects = [Effect(name="charge"), Effect(name="refund")]
    store = MemoryStore("key", clock=LoopClock())
    return Hub(lambda: consumer_of(handler, store=store, stream=True, effects=effects), **options)


@any_keys
@pytest.mark.parametrize("bad", [0, 2, 4])
@pytest.mark.parametrize("restart_every", [inf, 45 * 60])
@virtual_time
async def test_longest_bounds_a_providers_error_for_one_event(key, bad, restart_every):
    hub = charging(lambda n: n % 5 == bad, key=key, restart_every=restart_every)
    assert HOUR <= await hub.read(range(5)) < HOUR + 180
    assert list(hub.parked) == [bad]


@virtual_time
async def test_longest_bounds_a_providers_errors_for_several_events_while_other_calls_succeed():
    hub = charging(lambda n: n < 2)
    stalled = asyncio.create_task(hub.read([0, 1]))
    for n in range(2, 40):  # another partition of the hub, in the same process
        await asyncio.sleep(120)
        await hub.read([n])
    assert HOUR <= await stalled < HOUR + 120
    assert list(hub.parked) == [0, 1]


@any_keys
@pytest.mark.parametrize("restart_every", [inf, 45 * 60])
@virtual_time
async def test_a_provider_outage_parks_nothing(key, restart_every):
    hub = charging(lambda n: now() < 2 * HOUR, key=key, restart_every=restart_every)
    assert 2 * HOUR <= await hub.read(range(3)) < inf
    assert not hub.parked


@virtual_time
async def test_a_call_that_was_in_progress_when_a_provider_outage_began_proves_nothing():
    hub = charging(lambda n: 0.5 < now() < 2 * HOUR, seconds=lambda n: 5 if n == 0 else 0.1)
    slow = asyncio.create_task(hub.read([0]))
    await asyncio.sleep(1)
    await hub.read(range(1, 4))
    await slow
    assert not hub.parked


@virtual_time
async def test_a_provider_outage_that_begins_within_a_batch_parks_nothing():
    hub = charging(lambda n: 0.05 < now() < 2 * HOUR, key=lambda n: str(n // 2))
    await hub.read(range(7))
    assert not hub.parked


@pytest.mark.parametrize("end", range(HOUR + 200, HOUR + 300, 25))
@virtual_time
async def test_the_last_failed_call_of_a_provider_outage_is_not_blamed_for_the_first_success(end):
    """In the try that ends the outage, the first event's call still fails."""
    recovered = []

    def is_refused(n):
        if n == 1 and now() > end:
            recovered.append(n)
        return not recovered

    hub = charging(is_refused)
    await hub.read([0, 1])
    assert not hub.parked


@virtual_time
async def test_a_provider_outage_parks_one_event_if_only_one_is_visible():
    hub = charging(lambda n: now() < 3 * HOUR)
    for n in range(3):
        await hub.read([n])
    assert list(hub.parked) == [0]


@virtual_time
async def test_a_resubmitted_event_whose_call_fails_again_is_no_provider_outage():
    hub = charging(lambda n: True)
    await hub.read([0])
    assert HOUR <= await hub.read([0]) < HOUR + 180


@virtual_time
async def test_the_failing_calls_of_different_effects_are_one_providers_outage():
    hub = charging(lambda n: now() < 3 * HOUR, effect=lambda n: "refund" if n else "charge")
    assert 3 * HOUR <= await hub.read([0, 1]) < inf
    assert not hub.parked


@virtual_time
async def test_two_failing_refunds_are_no_outage_if_a_charge_has_succeeded_between_them():
    hub = charging(lambda n: n != 1, effect=lambda n: "charge" if n == 1 else "refund")
    await hub.read([0])
    await hub.read([1])
    assert HOUR <= await hub.read([2]) < HOUR + 180
