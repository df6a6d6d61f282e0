"""Bills for six months with random crashes, lost responses, outages, overlapping workers and a moving schedule."""

import asyncio
from collections import Counter
from datetime import timedelta

import pytest

from shared.testing.verifier.choices import seeded
from shared.transports.timers import batches, record
from tests.support.effect_bench import virtual_time
from tests.support.gym import FAULTS, Gym, at, failing

MEMBERS = [f"m{number:02}" for number in range(11)]
MONTHS = list(range(2, 8))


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
