"""A billing timer with its host, database and payment provider, in memory and in virtual time."""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from azure.functions.timer import TimerRequest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import (
    Delete,
    Doubtful,
    Effect,
    Occurrence,
    TimerChecked,
    TransientFailure,
    UnitOfWork,
    Upsert,
)
from shared.idempotency.database.store import Traits
from shared.stores.memory import MemoryStore
from shared.testing.verifier.choices import seeded
from shared.timers import changes
from shared.timers.progress import Progress
from shared.timers.timetable import Timetable
from tests.support.effect_bench import LoopClock

MONTHLY = "0 0 2 1 * *"
MEMBER = {"id": "member"}
CRASH, CRASH_AFTER, LOST_REQUEST, LOST_RESPONSE = FAULTS = ("crash", "crash after", "lost request", "lost response")


def at(month, day, hour=0, minute=0, *, year=2026):
    return datetime(year, month, day, hour, minute, tzinfo=UTC)


class Gym:
    """The clock starts on 31 January 2026. Each invocation gets a new worker, so only the database keeps state."""

    def __init__(self, schedule=MONTHLY, *, key="/memberId", settings=(), **options):
        self.clock = LoopClock()
        self.store = MemoryStore(key, self.clock)
        self.account = "gym.documents.azure.com"
        self.settings = dict(settings)
        self.invocation_limit = None
        self.charges = defaultdict(set)
        """The idempotency keys that the provider has seen, by member and time."""
        self.runs = []
        self.requests = Counter()
        self.reports = []
        self.fault = lambda _method, _arguments: None
        self.before_charge = self.after_charge = _nothing
        self.workers = []
        self._key = key
        self._random = seeded("gym").random
        self.deploy(schedule, **options)

    def deploy(self, schedule=MONTHLY, **options):
        self.schedule = schedule
        self.app = IdempotentApp(database="gym")
        members = self.app.container("members", partition_key=self._key)
        charge = Effect(name="charge", keys_honoured_for=timedelta(days=900))
        options = {"for_each": MEMBER, "effects": [charge], **options}

        @self.app.on_timer(schedule, name="billing", container=members, **options)
        async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
            async def pay(key):
                self.charges[occurrence.step, occurrence.due].add(key)

            self.runs.append((occurrence.step, occurrence.due))
            await self.before_charge(occurrence)
            if options["effects"]:
                await work.effect("charge", pay, request=occurrence.step)
            await self.after_charge(occurrence)

            ledger = await work.get("ledger") or {"id": "ledger", "times": []}
            work.upsert(ledger | {"times": [*ledger["times"], occurrence.due.isoformat()]})

    async def join(self, *members):
        for member in members:
            await self.store.commit(member, [Upsert("member", MEMBER)])

    async def leave(self, member):
        await self.store.commit(member, [Delete("member", None)])

    async def billed(self, member="billing"):
        """Return the times that were committed in a partition, in the order of their commits."""
        ledger = await self.store.read(member, "ledger")
        return [datetime.fromisoformat(time) for time in ledger.body["times"]] if ledger else []

    async def wait_until(self, moment):
        await asyncio.sleep(max((moment - self.clock.now()).total_seconds(), 0))

    async def fire(self, named=None, *, past_due=False, now=None):
        """Fire the timer with `named` as the host's `Next`, and return its exception. The clock moves there first."""
        await self.wait_until(now or named or self.clock.now())
        request = TimerRequest(past_due=past_due, schedule_status={"Next": named.isoformat()} if named else None)
        return await self._invoke(lambda runtime: runtime.run_timer("billing", request))

    async def resume(self, now=None):
        await self.wait_until(now or self.clock.now())
        return await self._invoke(Runtime.resume_timers)

    async def host(self, end):
        """Fire the timer, and `resume_timers` every five minutes. As in Azure, no function overlaps itself."""

        async def listen(timetable, invoke):
            due = timetable.after(self.clock.now())
            while (began := max(due, self.clock.now())) <= end:
                await invoke(due, began)
                due = timetable.after(began)

        await asyncio.gather(
            listen(Timetable(self.schedule), lambda due, now: self.fire(due, past_due=now > due, now=now)),
            listen(Timetable("15 2/5 * * * *"), lambda _, now: self.resume(now)),
        )
        await self.wait_until(end)

    async def progress(self):
        return await Progress.read(self._runtime(_Connection(self, has_faults=False)).consumers["billing"].consumer)

    async def problems(self):
        return [(step.partition, step.due, step.state) for step in (await self.progress()).problems()]

    async def operate(self, command, *arguments):
        progress = await self.progress()
        change = getattr(changes, command)(progress, *arguments)
        await progress.save()
        return change

    async def crash(self):
        """Kill the latest worker. Call this from its handler."""
        await self.workers[-1].die()

    def _runtime(self, connection):
        def with_limit(_declaration, consumer):
            object.__setattr__(consumer, "invocation_limit", self.invocation_limit)
            return consumer

        def hook(event):
            if isinstance(event, TimerChecked):
                self.reports.append(event)

        adapters = Adapters(
            store=lambda _: connection, hook=hook, clock=self.clock, random=self._random, customize=with_limit
        )
        return Runtime(self.app, self.settings, adapters)

    async def _invoke(self, function):
        connection = _Connection(self)
        self.workers.append(connection)
        task = asyncio.create_task(function(self._runtime(connection)))
        await asyncio.wait({task, connection.death}, return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            return task.exception()

        task.cancel()
        await asyncio.wait({task})
        return None


class _Connection:
    """One worker's access to the database. Once the worker has died, no request gets through."""

    def __init__(self, gym, *, has_faults=True):
        self.partition_property = gym.store.partition_property
        self.traits = Traits(gym.account, is_strongly_consistent=True)
        self.death = asyncio.get_running_loop().create_future()
        self.blocked_until = gym.clock.now()
        """Until then, the worker's requests are not sent."""
        self._gym = gym
        self._has_faults = has_faults

    async def die(self):
        with suppress(asyncio.InvalidStateError):
            self.death.set_result(None)
        await asyncio.Future()

    def __getattr__(self, method):
        async def request(*arguments, **options):
            await self._gym.wait_until(self.blocked_until)
            if self.death.done():
                raise asyncio.CancelledError

            fault = self._gym.fault(method, arguments) if self._has_faults else None
            if fault == CRASH:
                await self.die()
            if fault == LOST_REQUEST:
                raise TransientFailure("The database is down.")

            self._gym.requests[method] += self._has_faults
            result = await getattr(self._gym.store, method)(*arguments, **options)
            if fault == CRASH_AFTER:
                await self.die()
            if fault == LOST_RESPONSE:
                raise (Doubtful if method == "commit" else TransientFailure)("The response was lost.")
            return result

        return request


def failing(error, *members, times=None):
    """Return a `before_charge` or `after_charge` that raises for these members, at the given times or always."""
    members = set(members)

    async def fail(occurrence):
        if occurrence.step in members and (times is None or occurrence.due in times):
            raise error("The card has expired.")

    return fail


def hanging(*members):
    """Return a `before_charge` or `after_charge` that waits for these members until the library cancels it."""
    members = set(members)

    async def hang(occurrence):
        if occurrence.step in members:
            await asyncio.Event().wait()

    return hang


async def opened(*members, **options):
    """Return a gym whose timer the library has seen on 31 January."""
    gym = Gym(**options)
    await gym.join(*members)
    assert await gym.resume() is None
    return gym


async def _nothing(_occurrence):
    pass
