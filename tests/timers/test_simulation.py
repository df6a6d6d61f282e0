"""Bills for months with random crashes, outages, hanging steps, blocked and overlapping workers, and an operator."""

import asyncio
import json
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest

from shared.idempotency import CommitConflict, Create
from shared.testing.verifier.choices import seeded
from shared.timers import batches, changes, record
from tests.support.effect_bench import virtual_time
from tests.support.gym import FAULTS, Gym, at, failing, opened

MEMBERS = [f"m{number:02}" for number in range(11)]
MONTHS = list(range(2, 8))
FEB = at(2, 1, 2)
MINUTE = timedelta(minutes=1)
RECORD_OF_0_15 = Path(__file__).with_name("record_of_0_15.jsonl")
"""Release 0.15.0 wrote this in February's run: six steps have failed, three are running, and two have not begun."""


@pytest.fixture(autouse=True)
def small_batches_and_pages(monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 3)
    monkeypatch.setattr(record, "_STEPS_PER_PAGE", 4)


@pytest.mark.parametrize("seed", range(21))
@virtual_time
async def test_each_member_is_billed_once_for_each_month_and_in_order(seed):
    random = seeded("timers", seed)
    day = 1
    gym = Gym()
    gym.invocation_limit = 1_700
    await gym.join(*MEMBERS)
    await gym.resume()

    faults = Counter()

    def fault(_method, _arguments):
        chosen = random.choice(FAULTS) if random.random() < 0.04 else None
        faults[chosen] += 1
        return chosen

    async def later(invocation):
        for _ in range(random.randrange(60)):
            await asyncio.sleep(0)
        await invocation

    gym.fault = fault
    for month in MONTHS:
        if seed % 3 == 0:
            day = random.choice([1, 9, 20])
            gym.deploy(f"0 0 2 {day} * *")
        gym.before_charge = failing(KeyError, *random.sample(MEMBERS, random.randrange(7)))
        gym.after_charge = failing(KeyError, *random.sample(MEMBERS, random.randrange(2)))
        if random.random() < 0.25:
            continue  # The app is down for this month.

        await gym.wait_until(at(month, day, 2))
        await asyncio.gather(gym.fire(at(month, day, 2)), later(gym.fire(at(month, day, 2))), later(gym.resume()))
        for _ in range(random.randrange(3)):
            await gym.wait_until(gym.clock.now() + timedelta(minutes=random.choice([5, 40, 90])))
            await asyncio.gather(gym.resume(), later(gym.resume()))

    gym.fault = lambda *_: None
    gym.before_charge = gym.after_charge = failing(KeyError)
    for hour in (0, 2):
        assert await gym.resume(at(7, 25, hour)) is None

    assert faults.total() > faults[None]
    for member in MEMBERS:
        assert [time.month for time in await gym.billed(member)] == MONTHS
    assert sorted(map(len, gym.charges.values())) == [1] * len(MEMBERS) * len(MONTHS)
    assert (await gym.progress()).steps() == []


async def upgraded_during_a_run(**options):
    gym = Gym(**options)
    await gym.join(*MEMBERS)
    documents = map(json.loads, RECORD_OF_0_15.read_text().splitlines())
    await gym.store.commit("billing", [Create(document["id"], document) for document in documents])
    await gym.wait_until(FEB + MINUTE)
    return gym


@virtual_time
async def test_a_run_of_0_15_keeps_its_steps_until_its_lease_ends():
    gym = await upgraded_during_a_run()

    await gym.resume(FEB + 28 * MINUTE)
    assert (gym.runs, gym.reports[-1].crashed) == ([], 0)

    await gym.resume(FEB + 29 * MINUTE)
    assert gym.reports[-2].crashed == 3
    assert sorted(gym.runs) == [(member, FEB) for member in MEMBERS]


@virtual_time
async def test_a_firing_takes_over_a_run_of_0_15():
    gym = await upgraded_during_a_run()

    assert await gym.fire(FEB, past_due=True) is None

    assert sorted(gym.runs) == [(member, FEB) for member in MEMBERS]


class Trouble:
    """Makes steps slow, hang or fail, and lets an operator skip and retry them at any moment."""

    def __init__(self, gym, random):
        self.skipped = {member: set() for member in MEMBERS}
        """The times that the operator has given up. Those that had started may still commit."""
        self.never_to_run = set()
        self.actions = Counter()
        self._gym = gym
        self._random = random

    async def disturb(self, _occurrence):
        kind = self._random.choices(["quick", "slow", "hangs", "fails"], [12, 6, 1, 2])[0]
        self.actions[kind] += 1
        if kind == "fails":
            raise KeyError
        await asyncio.sleep({"quick": 0, "slow": self._random.uniform(1, 400), "hangs": 1e6}[kind])

    def break_worker(self, _method, _arguments):
        if self._random.random() < 0.01:
            self.actions["blocked"] += 1
            worker = self._random.choice(self._gym.workers[-3:])
            worker.blocked_until = self._gym.clock.now() + timedelta(seconds=self._random.uniform(1, 700))
        return self._random.choice(FAULTS) if self._random.random() < 0.02 else None

    async def operate(self, end):
        while self._gym.clock.now() < end:
            await asyncio.sleep(self._random.uniform(0, 1_500))
            progress = await self._gym.progress()
            if steps := progress.steps():
                with suppress(CommitConflict):
                    await self._random.choice([self._skip, self._retry])(progress, self._random.choice(steps))

    async def _skip(self, progress, step):
        cursor = progress.record.head.cursor
        behind = cursor.begun_after(step.due, step.partition)
        times = {step.due, behind} if behind and self._random.random() < 0.5 else {step.due}
        changes.skip(progress, max(times), step.partition)
        await progress.save()

        self.actions["skip"] += 1
        self.skipped[step.partition] |= times
        self.never_to_run |= {(step.partition, time) for time in times - {step.due}}

    async def _retry(self, progress, step):
        changes.retry(progress, step.partition)
        await progress.save()
        self.actions["retry"] += 1


@pytest.mark.parametrize("workers_break", [False, True])
@pytest.mark.parametrize("seed", range(30))
@virtual_time
async def test_slow_steps_and_an_operator_lose_and_repeat_no_time(seed, workers_break):
    random = seeded("slow timers", seed)
    options = {"max_concurrency": random.choice([1, 2, 4, 16])}
    if workers_break and seed % 3 == 0:
        gym = await upgraded_during_a_run(**options)
    else:
        gym = await opened(*MEMBERS, **options)
    gym.invocation_limit = 1_700

    trouble = Trouble(gym, random)
    gym.before_charge = gym.after_charge = trouble.disturb
    if workers_break:
        gym.fault = trouble.break_worker

    async def second_deployment(end):
        while gym.clock.now() < end:
            await gym.resume(gym.clock.now() + random.uniform(0, 20) * MINUTE)

    times = [at(month, 1, 2) for month in MONTHS]
    for due in times:
        if random.random() < 0.75:  # Otherwise the app is down for this month.
            await gym.wait_until(due - MINUTE)
            end = due + random.choice([3, 40, 100]) * MINUTE
            await asyncio.gather(gym.host(end), second_deployment(end), trouble.operate(end))

    gym.fault = lambda *_: None
    gym.before_charge = gym.after_charge = failing(KeyError)
    for hour in (0, 2):
        assert await gym.resume(at(7, 25, hour)) is None

    assert (await gym.progress()).steps() == []
    assert trouble.actions["slow"]
    assert not trouble.never_to_run & set(gym.runs)
    assert all(len(keys) == 1 for keys in gym.charges.values())
    for member, skipped in trouble.skipped.items():
        billed = await gym.billed(member)
        assert len(billed) == len(set(billed))
        assert [time for time in billed if time not in skipped] == [time for time in times if time not in skipped]
    if not workers_break:
        assert not any(report.crashed for report in gym.reports)
