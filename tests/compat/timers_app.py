"""A test app for the timers' record, which is new in version 0.15.0.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import asyncio
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime
from types import SimpleNamespace

import shared.idempotency as lib
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.timers import run_timer
from shared.timers.progress import Progress

MEMBERS = ("billed", "failing", "refused", "skipped")
MONTHLY, WEEKLY = "0 0 2 1 * *", "0 0 2 * * 1"


def day(month, number):
    """Return a time in 2026, an hour after that of the schedules."""
    return datetime(2026, month, number, 3, tzinfo=UTC)


class Timers:
    """Lists its finished steps in `ran`. A step raises its entry in `faults`, or hangs if `hangs` is set."""

    def __init__(self, settings, report_schedule=MONTHLY):
        self.ran = []
        self.faults = {}
        self.hangs = False
        self.is_hanging = asyncio.Event()
        self._settings = settings
        self._app = app = IdempotentApp(database="retail")
        gym = app.container("gym", partition_key="/memberId")

        async def step(occurrence: lib.Occurrence, work: lib.UnitOfWork) -> None:
            if self.hangs:
                self.is_hanging.set()
                await asyncio.Event().wait()
            if occurrence.step in self.faults:
                raise self.faults[occurrence.step]
            self.ran.append(f"{occurrence.due:%m-%d} {occurrence.step}".strip())

        async def february(_now):
            yield lib.Occurrence("export", day(2, 1))

        for name, schedule, options in (
            ("billing", MONTHLY, {"for_each": {"id": "member"}}),
            ("report", report_schedule, {}),
            ("export", MONTHLY, {"due": february}),
        ):
            app.on_timer(schedule, name=name, function_name=name, container=gym, **options)(step)

    @asynccontextmanager
    async def runtime(self, now):
        clock = SimpleNamespace(now=lambda: now, monotonic=lib.SystemClock().monotonic, sleep=asyncio.sleep)
        async with aclosing(Runtime(self._app, self._settings, Adapters(clock=clock))) as runtime:
            yield runtime

    async def fire(self, name, now):
        async with self.runtime(now) as runtime:
            request = SimpleNamespace(past_due=False)
            await run_timer(runtime.declarations.consumers[name], runtime.consumers[name], {}, request)

    @asynccontextmanager
    async def progress(self, name, now):
        async with self.runtime(now) as runtime:
            yield await Progress.read(runtime.consumers[name].consumer)
