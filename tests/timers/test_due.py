"""Tests, in virtual time, that a timer's run ends before `functionTimeout`, and reports the steps that it leaves."""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from itertools import count, cycle, islice
from math import inf

import pytest

from shared.host_rules.host_json import invocation_limit
from shared.idempotency import (
    DeliveryEnded,
    Effect,
    InboxMarker,
    Occurrence,
    Processed,
    TransientFailure,
)
from shared.stores.memory import MemoryStore
from shared.timers import due as due_module
from shared.timers.due import CatchUpConsumer, catch_up
from tests.support.consumers import build_consumer
from tests.support.counter import DAY
from tests.support.effect_bench import START, LoopClock, run_virtually


@dataclass
class Run:
    seconds: float
    ending: str
    """`finished`, `returned` with a report of the rest, or `failed`."""
    processed: int
    """The steps that have been committed so far."""


@dataclass
class Billing:
    """A timer with a step for each tenant. The seconds of a step are a number, or a function of its number."""

    tenants: int | None
    timeout: float | None = 1800
    """The function's timeout. If it is None, the consumer has no `invocation_limit`."""
    work_seconds: object = 0
    call_seconds: object = 0
    calls_per_step: int = 0
    call_deadline: float = 30
    due_seconds: object = 0
    """The seconds that `due=` takes for each step, or a function of the run's number."""
    has_cursor: bool = True
    calls: Counter = field(default_factory=Counter)
    requests: Counter = field(default_factory=Counter)
    events: list = field(default_factory=list)
    processed: int = 0
    runs: list = field(default_factory=list)

    def run(self, times=1):
        """Fire the timer every hour, until it finishes or has run so many times."""
        return run_virtually(self._run(times))

    async def _run(self, times):
        clock = LoopClock()
        timer = CatchUpConsumer(self._consumer(clock), self._due)
        runs = self.runs = []

        while len(runs) < times and not (runs and runs[-1].ending == "finished"):
            began = clock.monotonic()
            self.events.clear()
            try:
                await catch_up(timer)
                ending = "returned" if self.reports else "finished"
            except TransientFailure:
                ending = "failed"
            runs.append(Run(clock.monotonic() - began, ending, self.processed))
            await asyncio.sleep(3600)
        return runs

    @property
    def reports(self):
        """The failures that the last run has reported."""
        return [event for event in self.events if event.error]

    def _consumer(self, clock):
        effect = Effect(name="charge", deadline=timedelta(seconds=self.call_deadline))
        return build_consumer(
            name="billing",
            parse=Occurrence.of,
            partition=lambda delivery: Occurrence.of(delivery).step,
            handler=self._bill,
            store=MemoryStore("tenant", clock=clock, hook=lambda call: self.requests.update([call.operation])),
            placement=InboxMarker(DAY),
            effects=[effect, Effect(name="mail")] if self.calls_per_step else [],
            invocation_limit=self._invocation_limit(),
            clock=clock,
            hook=self._observe,
        )

    def _invocation_limit(self):
        if self.timeout is None:
            return None
        text = "-1" if self.timeout == inf else str(timedelta(seconds=self.timeout))
        return invocation_limit({"AzureFunctionsJobHost__functionTimeout": text})

    async def _due(self, _now):
        for tenant in islice(count(), self.processed if self.has_cursor else 0, self.tenants):
            await asyncio.sleep(_seconds(self.due_seconds, len(self.runs)))
            yield Occurrence("billing", START, step=str(tenant))

    async def _bill(self, occurrence, work):
        tenant = int(occurrence.step)
        await asyncio.sleep(_seconds(self.work_seconds, tenant))
        for item in range(self.calls_per_step):
            await work.effect("charge", partial(self._charge, tenant, item), key=str(item), request=[tenant, item])

    async def _charge(self, tenant, item, _key):
        self.calls[tenant, item] += 1
        await asyncio.sleep(_seconds(self.call_seconds, tenant))

    def _observe(self, event):
        if isinstance(event, DeliveryEnded):
            self.events.append(event)
            self.processed += isinstance(event.outcome, Processed)


def _seconds(given, number):
    return given(number) if callable(given) else given


def endings(runs):
    return [run.ending for run in runs]


@pytest.mark.parametrize("timeout", [1800, None])
def test_one_run_bills_1200_tenants(timeout):
    [run] = Billing(1200, timeout, work_seconds=0.01, has_cursor=False).run()
    assert (run.ending, run.processed) == ("finished", 1200)


@pytest.mark.parametrize("calls_per_step", [0, 1])
def test_a_long_catch_up_succeeds_in_several_runs(calls_per_step):
    billing = Billing(2500, 300, work_seconds=0.2, calls_per_step=calls_per_step)
    runs = billing.run(times=5)

    assert endings(runs) == ["returned", "returned", "finished"]
    assert runs[0].processed > 1000
    assert max(run.seconds for run in runs) < 0.8 * 300
    assert runs[-1].processed == 2500


def test_the_report_names_the_first_step_that_is_left_by_the_key_of_its_later_success():
    billing = Billing(1200, 300, work_seconds=0.25)
    [run] = billing.run()
    [report] = billing.reports

    assert Occurrence.of(report.delivery).step == str(run.processed)
    assert "stopped after 1,000 occurrences" in str(report.error)
    assert "raise functionTimeout" in str(report.error)

    billing.run()
    assert billing.events[0].key == report.key


@pytest.mark.parametrize("calls_per_step", [1, 3])
@pytest.mark.parametrize("call_seconds", [7, 17, 22, 24, 26, 29])
@pytest.mark.parametrize("timeout", [60, 120, 300, 1800])
def test_steady_calls_end_before_the_timeout_and_are_made_once(timeout, call_seconds, calls_per_step):
    if calls_per_step * call_seconds > 0.9 * timeout:
        calls_per_step = 1  # A single step must fit.
    tenants = 2 * timeout // (calls_per_step * call_seconds)
    billing = Billing(tenants, timeout, call_seconds=call_seconds, calls_per_step=calls_per_step)
    runs = billing.run(times=10)

    assert max(run.seconds for run in runs) < timeout
    assert set(endings(runs[:-1])) == {"failed"}
    assert runs[-1].processed == tenants
    assert set(billing.calls.values()) == {1}


def test_a_call_does_not_start_if_the_work_before_it_has_used_up_the_time():
    billing = Billing(3, 120, work_seconds=24, call_seconds=16, calls_per_step=1)
    [run] = billing.run()
    assert (run.ending, run.processed) == ("failed", 2)
    assert len(billing.calls) == 2


def test_a_handler_cannot_commit_by_catching_the_lack_of_time():
    class Careless(Billing):
        async def _bill(self, occurrence, work):
            with suppress(Exception):
                await super()._bill(occurrence, work)

    [run] = Careless(2, 120, call_seconds=26, calls_per_step=3).run()
    assert (run.ending, run.processed) == ("failed", 1)


def test_a_slow_effect_does_not_hold_back_a_quick_one():
    class Mailing(Billing):
        async def _bill(self, occurrence, work):
            await super()._bill(occurrence, work)
            await work.effect("mail", lambda _key: asyncio.sleep(1), request=occurrence)

    [run] = Mailing(3, call_seconds=500, calls_per_step=1, call_deadline=600).run()
    assert (run.ending, run.processed) == ("finished", 3)


def test_steady_steps_with_a_slow_and_a_quick_call_finish_if_they_fit():
    seconds = cycle([26, 1])
    [run] = Billing(10, 300, call_seconds=lambda _: next(seconds), calls_per_step=2).run()
    assert (run.ending, run.processed) == ("finished", 10)


def test_a_quick_step_starts_although_a_slow_one_would_not_fit():
    class Mailing(Billing):
        async def _bill(self, occurrence, work):
            if occurrence.step == "0":
                await super()._bill(occurrence, work)
            await work.effect("mail", lambda _key: asyncio.sleep(1), request=occurrence)

    [run] = Mailing(2, call_seconds=1000, calls_per_step=1, call_deadline=1200).run()
    assert (run.ending, run.processed) == ("finished", 2)


def test_steady_calls_of_minutes_end_before_the_timeout():
    runs = Billing(5, call_seconds=480, calls_per_step=1, call_deadline=600).run(times=2)
    assert [(run.ending, run.seconds < 1800) for run in runs] == [("failed", True), ("finished", True)]


@pytest.mark.parametrize(("due_seconds", "ending"), [(0.1, "returned"), (1, "failed")])
def test_duplicates_end_before_the_timeout(due_seconds, ending):
    """The second run is half as fast, so it finds only duplicates."""
    billing = Billing(4000, 300, due_seconds=lambda run: (run + 1) * due_seconds, has_cursor=False)
    runs = billing.run(times=2)

    assert endings(runs) == [ending] * 2
    assert runs[1].processed == runs[0].processed
    assert runs[1].seconds < 300
    assert len(billing.reports) == 1


def test_a_run_continues_behind_finished_steps_however_slow_they_were():
    billing = Billing(300, work_seconds=lambda tenant: 372 if tenant < 5 else 1, has_cursor=False)
    runs = billing.run(times=3)
    assert [(run.ending, run.processed) for run in runs] == [("failed", 4), ("finished", 300)]


def test_a_run_of_new_steps_reads_only_its_first_marker():
    billing = Billing(100)
    billing.run()
    assert billing.requests == {"read": 1, "commit": 100}


def slow_at_first(seconds):
    return lambda tenant: 1 if tenant else seconds


@pytest.mark.parametrize(
    "billing",
    [
        Billing(900, work_seconds=1.97),
        Billing(900, call_seconds=1.95, calls_per_step=1),
        Billing(2, work_seconds=slow_at_first(1500)),
        Billing(2, work_seconds=slow_at_first(1700), call_seconds=1, calls_per_step=1, call_deadline=900),
        Billing(11, 300, call_seconds=26, calls_per_step=1),
        Billing(2, 60, call_seconds=26, calls_per_step=1),
        Billing(900, None, work_seconds=10),
    ],
    ids=[
        "nearly all the time",
        "nearly all the time in calls",
        "a slow step and a quick one",
        "a slow step and a quick call that has a long deadline",
        "a last call that just fits",
        "a second call that just fits",
        "hours without a deadline",
    ],
)
def test_up_to_1000_steps_that_fit_finish_in_one_run(billing):
    [run] = billing.run()
    assert (run.ending, run.processed) == ("finished", billing.tenants)


def test_after_1000_steps_another_starts_only_if_the_slowest_would_fit():
    [run] = Billing(1200, 300, work_seconds=lambda tenant: 0 if tenant else 150).run()
    assert (run.ending, run.processed) == ("returned", 1000)


def test_a_run_returns_if_the_time_runs_out_within_a_step_after_the_first_1000():
    billing = Billing(1200, 300, work_seconds=lambda tenant: 200 if tenant == 1100 else 0.2)
    first, second = billing.run(times=2)

    assert (first.ending, first.processed) == ("returned", 1100)
    assert first.seconds < 300
    assert second.ending == "finished"


def test_a_failure_after_the_first_1000_steps_still_fails_the_run():
    def seconds(tenant):
        if tenant == 1100:
            raise TransientFailure("The service is down.")
        return 0

    [run] = Billing(1200, work_seconds=seconds).run()
    assert (run.ending, run.processed) == ("failed", 1100)


def test_without_a_deadline_no_further_step_starts_after_30_seconds():
    billing = Billing(5000, None, work_seconds=0.05)
    [run] = billing.run()

    assert (run.ending, run.processed) == ("returned", 1000)
    assert str(billing.reports[0].error).endswith("fire the timer more often.")


@pytest.mark.parametrize(("timeout", "limit"), [(inf, "_MAX_STEPS"), (None, "_MAX_STEPS_WITHOUT_DEADLINE")])
def test_a_due_function_that_never_stops_yielding_ends_its_run(monkeypatch, timeout, limit):
    monkeypatch.setattr(due_module, limit, 1010)
    [run] = Billing(None, timeout).run()
    assert (run.ending, run.processed) == ("returned", 1010)
