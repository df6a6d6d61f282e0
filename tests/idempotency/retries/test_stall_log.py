"""The one log line that says that failures hold a hub partition or all of a worker's sessions."""

import asyncio

import pytest

from shared.idempotency import SessionSettings
from shared.idempotency.retries import stalls
from shared.stores.memory import MemoryStore
from tests.support.counter import delivery
from tests.support.effect_bench import LoopClock, virtual_time
from tests.support.faulty_store import FaultyStore

from .broker import Queue, consumer_of, handler_raising, limits, now
from .hub import Hub
from .traffic import transient

any_failure = pytest.mark.parametrize("error", [RuntimeError, transient], ids=["bug", "transient"])


def failing(error, when, **changes):
    return consumer_of(handler_raising(lambda n: error() if when(n) else None), **changes)


def lines(caplog):
    return [record.getMessage() for record in caplog.records if getattr(record, "event", None) == "Stalled"]


@any_failure
@pytest.mark.parametrize(("seconds", "expected"), [(100, 0), (400, 2)], ids=["brief", "long"])
@virtual_time
async def test_each_stall_of_a_hub_partition_is_logged_once(caplog, error, seconds, expected):
    hub = Hub(lambda: failing(error, lambda n: now() % 1000 < seconds, stream=True))
    await hub.read(range(2))
    await asyncio.sleep(1000 - now())
    await hub.read(range(2, 4))
    assert len(lines(caplog)) == expected
    for line in lines(caplog):
        assert line.startswith("test: failures have held a hub partition for ")
        assert "raise Refused" in line
        assert "shorten Holding.longest" in line
        assert "maxConcurrentSessions" not in line


@virtual_time
async def test_the_line_for_a_database_outage_does_not_promise_that_longest_ends_it(caplog):
    store = FaultyStore(MemoryStore("key", clock=LoopClock()))
    store.on_commit = [transient() for _ in range(20)]
    await Hub(lambda: failing(None, lambda n: False, store=store, stream=True)).read([0])
    [line] = lines(caplog)
    assert "does not apply while the database is down, or while all external calls fail" in line


@any_failure
@pytest.mark.parametrize(
    ("line", "count", "seconds", "expected"),
    [
        (SessionSettings(100), 4, 500, 1),
        (SessionSettings(100), 9, 500, 1),
        (SessionSettings(100), 3, 500, 0),
        (SessionSettings(100), 4, 100, 0),
        (None, 4, 500, 0),
    ],
    ids=["all sessions", "more sessions wait", "one is free", "brief", "no sessions"],
)
@virtual_time
async def test_a_stall_of_all_sessions_is_logged_once(caplog, error, line, count, seconds, expected):
    queue = Queue(limits(slots=4), failing(error, lambda n: now() < seconds, sessions=line))
    for n in range(count):
        queue.send(at=7 * n)
    await queue.run()
    assert len(lines(caplog)) == expected
    assert all("all sessions" in each and "raise maxConcurrentSessions" in each for each in lines(caplog))


@virtual_time
async def test_slow_sessions_beside_a_failing_one_are_no_stall(caplog):
    async def handler(message, work):
        if message["n"] == 0 and now() < 900:
            raise transient()
        await asyncio.sleep(1000)

    queue = Queue(limits(slots=4), consumer_of(handler, sessions=SessionSettings(100)))
    queue.send(4)
    await queue.run()
    assert lines(caplog) == []


@virtual_time
async def test_batches_that_never_return_are_forgotten(monkeypatch):
    monkeypatch.setattr(stalls, "_MAX_FAILING", 3)
    consumer = failing(RuntimeError, lambda n: True, stream=True, partition=lambda event: "one")
    for n in range(5):
        with pytest.raises(RuntimeError):
            await consumer.consume_all([delivery(raw=b'{"n": 0}', message_id=str(n))], retry_budget=0)
    assert len(consumer._retries._stalls._failing) == 3
