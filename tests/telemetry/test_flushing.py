"""Tests when metrics are flushed for a worker that may be stopped before its next periodic export."""

import asyncio
import threading
from collections import Counter
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from opentelemetry.metrics import NoOpMeterProvider

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Effect, Processed, Reason, Rejected, TransientFailure
from shared.idempotency.errors import LibraryText
from shared.telemetry import flushing
from shared.telemetry.flushing import Flusher
from tests.support.clock import ManualClock
from tests.support.listening import Listener, ended, everything, parked, store_call
from tests.support.waiting import eventually


def use(monkeypatch, flusher, provider):
    monkeypatch.setattr(flushing, "get_meter_provider", lambda: provider)
    monkeypatch.setattr("shared.telemetry.metrics.FLUSHER", flusher)
    monkeypatch.setattr("shared.app.wiring.triggers.FLUSHER", flusher)


class Worker:
    """Has a flusher in virtual time. `run_until` does the work of its thread, and sleeps as long as that would."""

    def __init__(self, monkeypatch):
        self.now = self._wakes_at = 0.0
        self.flushed_at = []
        self.provider = SimpleNamespace(force_flush=lambda: self.flushed_at.append(self.now))
        self.flusher = Flusher(lambda: self.now, ManualClock().sleep)
        self.telemetry = Listener().telemetry
        self.threads = Mock()
        use(monkeypatch, self.flusher, self.provider)
        monkeypatch.setattr(flushing, "Thread", self.threads)

    def run_until(self, moment):
        while self._wakes_at <= moment:
            self.now = self._wakes_at
            self._wakes_at += self.flusher.flush_if_due()
        self.now = moment

    def report(self, event, *moments):
        for moment in moments:
            self.run_until(moment)
            self.telemetry.hook(event)

    async def end_timer(self):
        await self.flusher.flush()
        self._wakes_at = self.now


@pytest.fixture
def worker(monkeypatch):
    return Worker(monkeypatch)


def test_one_flush_comes_ten_seconds_after_the_last_measurement(worker):
    worker.report(store_call(), 3, 7, 14, 101)
    worker.run_until(600)
    assert worker.flushed_at == [24, 111]


def test_a_busy_worker_makes_no_extra_export(worker):
    worker.report(ended(Processed(None)), *range(0, 600, 9))
    assert worker.flushed_at == []


def test_later_measurements_do_not_postpone_the_flush_of_a_rejection(worker):
    worker.run_until(3)
    with worker.telemetry.batch("place_order", "hub", []):
        worker.telemetry.hook(ended(Rejected(Reason.MALFORMED, "why")))
        worker.telemetry.hook(ended(Processed(None)))
    worker.report(ended(Processed(None)), *range(4, 60))
    assert worker.flushed_at == [13]


@pytest.mark.parametrize("event", everything(), ids=lambda event: type(event).__name__)
def test_an_event_is_flushed_if_it_records_a_metric(worker, event):
    listener = Listener()
    listener.telemetry.hook(event)
    worker.run_until(600)
    assert worker.flushed_at == ([10] if listener.metrics() else [])


@pytest.mark.parametrize("timer_seconds", [(), (0, 30)])
async def test_a_flood_of_parked_events_causes_six_flushes_a_minute(worker, timer_seconds):
    for second in range(1, 602):
        worker.report(parked(), second)
        if second % 60 in timer_seconds:
            await worker.end_timer()
    per_minute = Counter((moment - 2) // 60 for moment in worker.flushed_at)
    assert list(per_minute.values()) == [6] * 10


def test_a_measurement_during_an_export_gets_another_flush(worker):
    def export():
        worker.flushed_at.append(worker.now)
        if len(worker.flushed_at) == 1:
            worker.telemetry.hook(store_call())

    worker.provider.force_flush = export
    worker.report(store_call(), 0)
    worker.run_until(600)
    assert worker.flushed_at == [10, 20]


async def test_without_an_sdk_nothing_starts_and_no_timer_waits(worker, monkeypatch):
    clock = ManualClock()
    flusher = Flusher(clock.monotonic, clock.sleep)
    use(monkeypatch, flusher, NoOpMeterProvider())
    worker.telemetry.hook(parked())
    await flusher.flush()
    assert (worker.threads.call_count, clock.slept) == (0, [])


def test_an_sdk_that_is_configured_later_gets_one_thread(worker, monkeypatch):
    use(monkeypatch, worker.flusher, NoOpMeterProvider())
    worker.telemetry.hook(store_call())
    use(monkeypatch, worker.flusher, worker.provider)
    worker.report(store_call(), 10, 20, 30)
    assert worker.threads.return_value.start.call_count == 1


async def test_a_thread_that_cannot_start_fails_nothing_and_is_tried_again(worker, caplog):
    start = worker.threads.return_value.start
    start.side_effect = [RuntimeError("can't start new thread")] * 2 + [None]
    await worker.flusher.flush()
    worker.report(store_call(), 0, 1, 10, 20)
    assert (start.call_count, caplog.text.count("Telemetry failed")) == (3, 2)


async def never(_seconds):
    await asyncio.Event().wait()


def timer_function(name, job):
    """Return the generated function of one of the library's timers, with `job` in place of its work."""
    app = IdempotentApp(database="shop")
    orders = app.container("orders", partition_key="/orderId")
    events = app.topic("events")

    @app.on_queue("orders", container=orders, partition="orderId", publishes=[events], effects=[Effect(name="charge")])
    async def place(order: dict, work) -> None: ...

    runtime = Runtime(app, {}, Adapters())
    runtime.sweep = runtime.reconcile = job
    functions = [builder.build() for builder in functions_for(runtime)]
    return next(each.get_user_function() for each in functions if each.get_function_name() == name)


@pytest.mark.parametrize("name", ["sweep_outbox", "reconcile_effects"])
@pytest.mark.parametrize("error", [None, TransientFailure(LibraryText("503"))])
async def test_a_timer_ends_only_after_its_metrics_are_flushed(monkeypatch, name, error):
    steps = []

    async def job():
        steps.append("measured")
        if error:
            raise error

    provider = SimpleNamespace(force_flush=lambda: steps.append("flushed"))
    use(monkeypatch, Flusher(ManualClock().monotonic, never), provider)
    results = await asyncio.gather(timer_function(name, job)(Mock()), return_exceptions=True)
    assert (steps, results) == (["measured", "flushed"], [error])


async def test_a_failed_flush_is_logged_and_the_next_one_runs(monkeypatch, caplog):
    flusher = Flusher(ManualClock().monotonic, never)
    provider = Mock(**{"force_flush.side_effect": [OSError("unreachable"), True]})
    use(monkeypatch, flusher, provider)
    async with asyncio.timeout(60):
        await flusher.flush()
        await flusher.flush()
    assert (provider.force_flush.call_count, caplog.text.count("Telemetry failed")) == (2, 1)


async def test_a_hanging_export_holds_each_timer_for_five_seconds_and_one_daemon_thread(monkeypatch):
    clock, responds, flushing_threads = ManualClock(), threading.Event(), []

    def hang():
        flushing_threads.append(threading.current_thread())
        responds.wait(60)

    flusher = Flusher(clock.monotonic, clock.sleep)
    use(monkeypatch, flusher, SimpleNamespace(force_flush=hang))
    await flusher.flush()
    await eventually(lambda: flushing_threads, 60)
    for _ in range(3):
        await flusher.flush()
    assert (clock.slept, len(flushing_threads)) == ([5] * 4, 1)

    responds.set()
    await eventually(lambda: len(flushing_threads) == 2, 60)
    [thread] = set(flushing_threads)
    assert thread.daemon
    assert thread is not threading.current_thread()


async def test_a_cancelled_timer_does_not_cancel_the_flush_that_another_waits_for(worker):
    flusher = Flusher(ManualClock().monotonic, never)
    cancelled, waiting = asyncio.create_task(flusher.flush()), asyncio.create_task(flusher.flush())
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.wait([cancelled])
    flusher.flush_if_due()
    await asyncio.wait_for(waiting, 60)
    assert len(worker.flushed_at) == 1
