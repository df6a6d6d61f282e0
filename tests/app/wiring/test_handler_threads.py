"""Tests `def` handlers on a real event loop: concurrency, context, and threads that outlive a timeout."""

import asyncio
import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from copy import copy
from dataclasses import replace
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

import pytest
from opentelemetry import trace

from shared import (
    Busy,
    Delivery,
    Effect,
    HandlerTimeout,
    Holding,
    NotPerformed,
    Processed,
    Reason,
    Refused,
    TransientFailure,
)
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.declarations.declarations import Trigger
from shared.app.wiring import handlers
from shared.app.wiring.handlers import thread_count
from shared.idempotency import Retrying
from shared.stores.memory import MemoryStore
from tests.support.clock import ManualClock
from tests.support.faulty_store import FaultyStore

LONG = 60
"""Seconds after which a wait gives up. A passing test never waits that long."""
TIMEOUT = 50
"""A handler's time limit in seconds, which only skipped time reaches. At 60 it would be reported as slow first."""


def consumer_of(handler, app=None, store=None, **options):
    app, store = app or IdempotentApp(database="bank"), store or MemoryStore(partition_property="owner")
    box = app.container("box", partition_key="/owner")
    app.on_queue("q", container=box, partition="owner", holding=Holding(seconds=0), **options)(handler)
    return Runtime(app, {}, Adapters(store=lambda _: store)).consumers["q"].consumer


def delivery(id="m", owner="a"):
    return Delivery(source="q", message_id=id, body=json.dumps({"owner": owner, "id": id}).encode())


async def once_free(consumer):
    async with asyncio.timeout(LONG):
        while isinstance(outcome := await consumer.consume(delivery(), retry_budget=0), Busy):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    return outcome


async def expect_timeout(consuming, hanging, skip_time):
    """Skip to the time limit once the handler has set `hanging`, and return the `HandlerTimeout`."""
    task = asyncio.ensure_future(consuming)
    assert await asyncio.to_thread(hanging.wait, LONG)
    skip_time(TIMEOUT)
    with pytest.raises(HandlerTimeout) as raised:
        await task
    return raised.value


class SteppedClock(ManualClock):
    """Sleeping ends only when the test has moved the clock far enough."""

    async def sleep(self, seconds):
        end = self.monotonic() + seconds
        while self.monotonic() < end:  # noqa: ASYNC110
            await asyncio.sleep(0)

    async def pass_time(self, seconds):
        for _ in range(seconds):
            self.advance(1)
            for _ in range(3):
                await asyncio.sleep(0)


@pytest.mark.parametrize("has_own_loop", [False, True])
async def test_handlers_run_together_without_the_default_executor_and_create_a_dependency_once(has_own_loop):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    app, everyone, created = IdempotentApp(database="bank"), threading.Barrier(16), []
    client = app.dependency(lambda: created.append(threading.Event().wait(0.05)))

    async def use_client():
        return client.value

    def handler(message: dict, work):
        everyone.wait(LONG)
        return asyncio.run(use_client()) if has_own_loop else client.value

    consumer = consumer_of(handler, app)
    outcomes = await asyncio.gather(*(consumer.consume(delivery(owner=str(n))) for n in range(16)))
    assert outcomes == [Processed(None)] * 16
    assert len(created) == 1


@pytest.mark.parametrize("as_batch", [False, True])
async def test_messages_that_compete_for_a_document_each_count_once(as_batch):
    def handler(message: dict, work):
        total = (work.get("total") or {"n": 0})["n"] + 1
        work.upsert({"id": "total", "n": total})
        return total

    store = FaultyStore(MemoryStore(partition_property="owner"))
    consumer, deliveries = consumer_of(handler, store=store), [delivery(str(n)) for n in range(30)]
    outcomes = await (
        consumer.consume_all(deliveries) if as_batch else asyncio.gather(*map(consumer.consume, deliveries))
    )
    assert sorted(each.result for each in outcomes) == list(range(1, 31))
    assert store.calls.count("commit") == 1 or not as_batch


async def test_the_pool_limits_threads_and_waiting_for_one_does_not_count_as_running(monkeypatch, skip_time):
    monkeypatch.setattr(handlers, "thread_count", lambda *_: 1)
    hanging, may_end, started = threading.Event(), threading.Event(), []

    def handler(message: dict, work):
        started.append(message["id"])
        if message["id"] == "m":
            hanging.set()
            may_end.wait(LONG)

    consumer = consumer_of(handler, timeout=TIMEOUT)
    first = asyncio.create_task(consumer.consume(delivery(), retry_budget=0))
    second = asyncio.create_task(consumer.consume(delivery("other", "b"), retry_budget=0))
    await asyncio.sleep(0.1)
    assert "other" not in started
    await expect_timeout(first, hanging, skip_time)
    assert isinstance(await second, Processed)  # while the first thread still hangs
    may_end.set()


async def test_a_thread_that_timed_out_loses_its_work_and_its_message_waits_for_it(skip_time):
    hanging, may_end, runs, late = threading.Event(), threading.Event(), [], []

    def handler(message: dict, work):
        runs.append(work)
        if len(runs) == 1:
            work.upsert({"id": "early"})
            hanging.set()
            may_end.wait(LONG)
            for use in (lambda: work.get("x"), lambda: work.upsert({"id": "late"})):
                with suppress(asyncio.CancelledError):
                    late.append(use())
        return work.find()

    consumer = consumer_of(handler, timeout=TIMEOUT)
    timeout = await expect_timeout(consumer.consume(delivery(), retry_budget=0), hanging, skip_time)
    assert ".handler, line" in str(timeout).partition("waiting in ")[2]
    assert isinstance(await consumer.consume(delivery(), retry_budget=0), Busy)
    assert len(runs) == 1
    may_end.set()
    assert await once_free(consumer) == Processed([])
    assert late == []


async def test_an_event_whose_thread_hangs_is_rejected_with_its_line_and_runs_only_once(skip_time):
    hanging, may_end, runs = threading.Event(), threading.Event(), []

    def handler(message: dict, work):
        runs.append(work)
        if len(runs) == 1:
            hanging.set()
            may_end.wait(LONG)

    consumer = replace(consumer_of(handler, timeout=TIMEOUT), stream=True)
    for attempt in (1, 2):
        await expect_timeout(consumer.consume(replace(delivery(), attempt=attempt), retry_budget=0), hanging, skip_time)
        await consumer.consume(delivery(f"healthy-{attempt}"))
    outcome = await consumer.consume(replace(delivery(), attempt=3), retry_budget=0)
    may_end.set()
    assert ".handler, line" in outcome.description
    assert len(runs) == 3


@pytest.mark.parametrize(
    ("ending", "calls", "expected"),
    [
        ("sent", 1, "sent"),
        (NotPerformed("Later."), 2, "again"),
        (Refused("No."), 1, Reason.REFUSED),
        (ConnectionError(), 1, Reason.UNCERTAIN),
    ],
)
async def test_a_call_that_outlives_its_deadline_keeps_the_claim_and_its_ending_is_recorded(ending, calls, expected):
    calling, may_end, keys = threading.Event(), threading.Event(), []

    def send(key):
        keys.append(key)
        if len(keys) > 1:
            return "again"
        calling.set()
        may_end.wait(LONG)
        if isinstance(ending, Exception):
            raise ending
        return ending

    def handler(message: dict, work):
        return work.effect("mail", send, request=message)

    clock, store = SteppedClock(), MemoryStore(partition_property="owner")
    here, elsewhere = (
        replace(consumer_of(handler, store=store, effects=[Effect(name="mail")]), clock=clock) for _ in "ab"
    )
    first = asyncio.create_task(here.consume(delivery(), retry_budget=0))
    await asyncio.to_thread(calling.wait, LONG)
    await clock.pass_time(600)
    with pytest.raises(TransientFailure, match="`deadline` of 30 s"):
        await first
    for consumer in (here, elsewhere):
        assert isinstance(await consumer.consume(delivery(), retry_budget=0), Busy)
    may_end.set()
    await asyncio.wait(here.threads._abandoned)
    await clock.pass_time(120)
    outcome = await elsewhere.consume(delivery(), retry_budget=0)
    assert (outcome.result if isinstance(outcome, Processed) else outcome.reason, len(keys)) == (expected, calls)


@pytest.mark.parametrize("ending", [NotPerformed("Later."), Refused("No.")], ids=repr)
async def test_the_late_failure_of_a_repeated_call_leaves_the_first_call_in_doubt(ending):
    calling, may_end = threading.Event(), threading.Event()
    errors = [TransientFailure("No response."), ending, Refused("The key was used.")]

    def send(key):
        if errors[0] is ending:
            calling.set()
            may_end.wait(LONG)
        raise errors.pop(0)

    def handler(message: dict, work):
        return work.effect("mail", send, request=message)

    clock = SteppedClock()
    effects = [Effect(name="mail", keys_honoured_for=timedelta(days=1))]
    consumer = replace(consumer_of(handler, effects=effects), clock=clock)
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    await clock.pass_time(120)

    repeating = asyncio.create_task(consumer.consume(delivery(), retry_budget=0))
    assert await asyncio.to_thread(calling.wait, LONG)
    await clock.pass_time(60)
    with pytest.raises(TransientFailure, match="`deadline` of 30 s"):
        await repeating
    may_end.set()
    await asyncio.wait(consumer.threads._abandoned)
    await clock.pass_time(120)

    assert (await consumer.consume(delivery(), retry_budget=0)).reason is Reason.UNCERTAIN


async def test_an_invocation_that_retries_gets_the_result_of_its_own_overdue_call():
    may_end, keys = threading.Event(), []

    def handler(message: dict, work):
        return work.effect("mail", lambda key: keys.append(key) or may_end.wait(LONG), request=message)

    consumer = consumer_of(handler, effects=[Effect(name="mail", deadline=timedelta(seconds=0.1))])
    consumer = replace(consumer, hook=lambda event: isinstance(event, Retrying) and may_end.set())
    assert await consumer.consume(delivery(), retry_budget=LONG) == Processed(True)
    assert len(keys) == 1


async def test_the_thread_has_the_trace_context_and_the_invocation_id_of_the_worker_for_python_3_12(monkeypatch):
    local = threading.local()
    worker = SimpleNamespace(_invocation_id_local=local, get_current_invocation_id=lambda: "invocation")
    monkeypatch.setitem(sys.modules, "azure_functions_worker.dispatcher", worker)

    def handler(message: dict, work):
        return [trace.get_current_span().get_span_context().trace_id, local.invocation_id]

    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(7, 8, is_remote=False))):
        assert await consumer_of(handler).consume(delivery()) == Processed([7, "invocation"])


@pytest.mark.parametrize("module", ["proxy_worker.dispatcher", "azure_functions_worker.dispatcher"])
async def test_a_handler_runs_under_a_worker_that_lacks_the_private_names(module, monkeypatch):
    monkeypatch.setitem(sys.modules, module, SimpleNamespace())

    def handler(message: dict, work):
        return "done"

    assert await consumer_of(handler).consume(delivery()) == Processed("done")


def test_a_hanging_thread_does_not_keep_the_process_alive():
    program = (
        "import asyncio, threading\n"
        "from shared.idempotency.handler_thread import HandlerThread\n"
        "async def main():\n"
        "    await asyncio.wait([asyncio.create_task(HandlerThread().run(threading.Event().wait))], timeout=0.1)\n"
        "asyncio.run(main())"
    )
    ended = subprocess.run([sys.executable, "-c", program], timeout=LONG, capture_output=True, check=True)  # noqa: S603
    assert ended.stderr == b""


@pytest.mark.parametrize(
    ("trigger", "host", "expected"),
    [
        (Trigger.QUEUE, {}, 32),
        (Trigger.QUEUE, {"extensions": {"serviceBus": {"maxConcurrentCalls": 1, "maxConcurrentSessions": 50}}}, 50),
        (Trigger.SUBSCRIPTION, {"extensions": {"serviceBus": {"maxConcurrentCalls": 100}}}, 200),
        (Trigger.QUEUE, {"extensions": {"serviceBus": {"maxConcurrentCalls": "many"}}}, 32),
        (Trigger.QUEUE, {"concurrency": {"dynamicConcurrencyEnabled": True}}, 100),
        (Trigger.EVENT_HUB, {"extensions": {"eventHubs": {"maxEventBatchSize": 5000}}}, 1000),
        (Trigger.HTTP, {"extensions": {"http": {"maxConcurrentRequests": -1}}}, 100),
    ],
)
def test_the_pool_is_sized_to_the_hosts_concurrency(tmp_path, monkeypatch, trigger, host, expected):
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    (tmp_path / "host.json").write_text(json.dumps({"version": "2.0"} | host))
    assert thread_count(trigger, {"FUNCTIONS_APPLICATION_DIRECTORY": str(tmp_path)}) == expected


@pytest.mark.parametrize("first", ["def", "async"])
@pytest.mark.parametrize("second", ["def", "async"])
async def test_a_store_that_a_dependency_keeps_serves_each_handler_in_its_own_form(first, second):
    app = IdempotentApp(database="bank")
    box = app.container("box", partition_key="/owner")
    blocklist = app.dependency(lambda: box.store)
    options = {"container": box, "partition": "owner", "holding": Holding(seconds=0)}

    @app.on_queue("def", **options)
    def blocking(message: dict, work):
        return "declined" if blocklist.value.read("a", "blocked") else "accepted"

    @app.on_queue("async", **options)
    async def awaiting(message: dict, work):
        return "declined" if await blocklist.value.read("a", "blocked") else "accepted"

    consumers = Runtime(app, {}, Adapters(store=lambda _: MemoryStore("owner"))).consumers
    await consumers[first].consumer.consume(delivery("m1"), retry_budget=0)
    assert await consumers[second].consumer.consume(delivery("m2"), retry_budget=0) == Processed("accepted")


@pytest.mark.parametrize(
    ("keep", "use"),
    [
        (copy, lambda store: store.read("a", "x")),
        (lambda store: store.read, lambda read: read("a", "x")),
        (lambda store: asyncio.ensure_future(store.read("a", "x")), lambda task: task),
    ],
    ids=["a copy", "a bound method", "a task"],
)
async def test_async_handlers_can_use_a_kept_store_like_their_own(keep, use):
    app = IdempotentApp(database="bank")
    box = app.container("box", partition_key="/owner")
    kept = app.dependency(lambda: keep(box.store))

    async def handle(message: dict, work):
        return "found" if await use(kept.value) else "absent"

    consumer = consumer_of(handle, app)
    assert [await consumer.consume(delivery(id), retry_budget=0) for id in ("m1", "m2")] == [Processed("absent")] * 2


async def test_a_handler_can_repeat_an_effect_that_captures_a_store():
    app = IdempotentApp(database="bank")
    box = app.container("box", partition_key="/owner")
    failures = [TransientFailure("The provider is busy.")]

    async def charge(store, key):
        await store.read("a", "card")
        if failures:
            raise failures.pop()
        return "charged"

    async def handle(message: dict, work):
        with suppress(TransientFailure):
            await work.effect("charge", partial(charge, box.store), request=message)
        return await work.effect("charge", partial(charge, box.store), request=message)

    consumer = consumer_of(handle, app, effects=[Effect(name="charge", keys_honoured_for=timedelta(days=1))])
    assert await consumer.consume(delivery(), retry_budget=0) == Processed("charged")
