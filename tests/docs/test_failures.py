"""Tests the handler in docs/failures.md, and measures the times in docs/reference/retries.md in virtual time."""

import asyncio
import re
from dataclasses import dataclass, replace
from math import inf

import pytest

from shared.idempotency import Effect, NotPerformed, Reason, Refused, SessionSettings, TransientFailure
from shared.operations.project.topology_file import _NEW_MAX_DELIVERIES
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from shared.timers import firing
from shared.transports import http, webhooks
from tests.idempotency.retries.broker import WORK, Queue, consumer_of, limits, now
from tests.idempotency.retries.hub import Hub
from tests.support.effect_bench import LoopClock, run_virtually
from tests.support.faulty_store import FaultyStore

from .pages import load, path_of

GUIDE = path_of("reference/retries.md").read_text()
RETURN = {"customer_id": "c", "cents": 40, "complaint": "Too small"}


async def test_concurrent_returns_never_exceed_the_orders():
    harness = Harness(load("failures.md").app)
    with pytest.raises(TransientFailure, match="not arrived"):
        await harness.send("returns", RETURN)
    await harness.seed("customers", "c", {"id": "total", "cents": 100})
    await asyncio.gather(*(harness.send("returns", RETURN, message_id=f"m{n}") for n in "112233"))
    assert (await harness.get("customers", "c", "total"))["cents"] == 20
    assert {each.reason for each in harness.rejected()} == {Reason.REFUSED}


async def test_a_declared_exception_is_transient():
    page = load("failures.md")
    page.TransientFailure = lambda *_, **__: ConnectionResetError()
    with pytest.raises(TransientFailure, match="ConnectionResetError"):
        await Harness(page.app).send("returns", RETURN)


MINUTE, HOUR = 60, 3600
RETRY_AFTER = 300
"""Few tries in each invocation keep the tests fast."""
ERRORS = {
    "refusal": lambda: Refused("No."),
    "bug": RuntimeError,
    "content": KeyError,
    "transient": lambda: TransientFailure("Not yet.", retry_after=RETRY_AFTER),
}


@dataclass(frozen=True)
class Case:
    cause: str
    """A name in `ERRORS`, "call" or "database"."""
    failing: int = 1
    """How many messages fail. They are the first ones, and arrive together."""
    has_traffic: bool = False
    """Whether healthy messages follow."""
    is_warm: bool = False
    """Whether the worker has processed a message before."""


CASES = {
    "`Refused`": [Case("refusal", has_traffic=True)],
    "An unexpected exception, while": [Case("bug", has_traffic=True), Case("content", has_traffic=True)],
    "An unexpected exception in a lone": [Case("bug"), Case("bug", is_warm=True)],
    "A content error in a lone": [Case("content"), Case("content", is_warm=True)],
    "An unexpected exception in 16": [Case("content", failing=16, has_traffic=True, is_warm=True)],
    "An unexpected exception in every": [Case("content", failing=4)],
    "A transient failure or": [Case("transient", has_traffic=True), Case("call", has_traffic=True)],
    "A transient failure in every": [Case("transient", failing=4)],
    "An outage of a provider": [Case("call", failing=2)],
    "An outage of the database": [Case("database", failing=2)],
}


def consumer_for(case, *, healthy_seconds=WORK, **options):
    async def call(idempotency_key):
        raise NotPerformed("The provider is unreachable.", retry_after=RETRY_AFTER)

    async def handler(message, work):
        fails = 0 <= message["n"] < case.failing
        await asyncio.sleep(WORK if fails else healthy_seconds)
        if fails and case.cause == "call":
            await work.effect("call", call, request=message)
        if fails and case.cause in ERRORS:
            raise ERRORS[case.cause]()

    store = FaultyStore(MemoryStore("key", clock=LoopClock()))
    if case.cause == "database":
        store.on_commit = [TransientFailure("Down.", retry_after=RETRY_AFTER) for _ in range(5000)]
    effects = [Effect(name="call")] if case.cause == "call" else []
    return consumer_of(handler, store=store, effects=effects, **options)


async def on_a_queue(case, *, healthy_seconds=WORK, sessions=None):
    """Return the seconds until the last failing message is dead-lettered. A healthy one arrives every ten seconds."""
    queue = Queue(limits(_NEW_MAX_DELIVERIES), consumer_for(case, healthy_seconds=healthy_seconds, sessions=sessions))
    queue.send(case.failing, at=1)
    if case.is_warm:
        queue.send(body={"n": -1})
    while len(queue.dead) < case.failing and now() < 12 * HOUR:
        if case.has_traffic:
            queue.send(at=now() + 5)
        await queue.run(10)
    await queue.stop()
    return now()


async def on_a_busy_queue(case):
    """Half of the slots are filled by slow healthy messages, or else all of them by failing ones."""
    if case.has_traffic:
        return await on_a_queue(case, healthy_seconds=90)
    return await on_a_queue(replace(case, failing=limits().slots))


async def in_sessions(case):
    """Each message has a session of its own."""
    return await on_a_queue(case, sessions=SessionSettings(_NEW_MAX_DELIVERIES))


async def on_a_hub(case):
    """Return the seconds until the failing events are parked, or infinity if they still wait after two hours."""
    hub = Hub(lambda: consumer_for(case, stream=True))
    if case.is_warm:
        await hub.read([-1])
    healthy = 3 if case.has_traffic else 0
    seconds = await hub.read(range(case.failing + healthy), within=2 * HOUR)
    assert list(hub.parked) == ([] if seconds == inf else list(range(case.failing)))
    return seconds


def bounds_of(cell):
    """Return the fewest and the most seconds that a cell stands for. A single figure may be off by a quarter."""
    if cell == "at once":
        return 0, 10
    if cell == "until it is back":
        return inf, inf
    low, high, unit = re.fullmatch(r"(\d+)(?: to (\d+))? (minute|hour)s?", cell).groups()
    seconds = MINUTE if unit == "minute" else HOUR
    if high:
        return int(low) * seconds, int(high) * seconds
    return 0.75 * int(low) * seconds, 1.25 * int(low) * seconds


def cells():
    table = re.search(r"^\| Failure \|.*\n.*\n((?:\|.*\n)+)", GUIDE, re.MULTILINE)[1]
    for row in table.splitlines():
        failure, *times = (cell.strip() for cell in row.strip("|").split("|"))
        [cases] = [cases for start, cases in CASES.items() if failure.startswith(start)]
        for measure, cell in zip((on_a_queue, on_a_busy_queue, in_sessions, on_a_hub), times, strict=True):
            if cell:
                yield pytest.param(measure, cases, cell, id=f"{measure.__name__}: {failure}")


@pytest.mark.parametrize(("measure", "cases", "cell"), list(cells()))
def test_a_message_is_retried_for_as_long_as_the_table_says(measure, cases, cell):
    fewest, most = bounds_of(cell)
    for case in cases:
        assert fewest <= run_virtually(measure(case)) <= most, case


def test_the_other_triggers_retry_for_as_long_as_the_guide_says():
    shown = re.search(r"(?s)HTTP request.*? (\d+) seconds.*?webhook.*? (\d+) seconds.*?timer.*? (\d+) seconds", GUIDE)
    assert [int(each) for each in shown.groups()] == [http.RETRY_BUDGET, webhooks.RETRY_BUDGET, firing.RETRY_BUDGET]
