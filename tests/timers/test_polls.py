"""Tests that with `catch_up=False`, the latest due time takes effect once or is listed, and no earlier one starts."""

import json
from datetime import timedelta
from pathlib import Path

import pytest

from shared.idempotency import Create, Effect, Refused
from shared.testing.verifier.choices import seeded
from shared.timers.changes import times_behind
from shared.timers.record import State
from tests.support.effect_bench import virtual_time
from tests.support.gym import FAULTS, MEMBER, Gym, at, failing, opened

FEB, MAR, APR = (at(month, 1, 2) for month in (2, 3, 4))
MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)
POLL = {"catch_up": False, "for_each": None, "effects": []}
WITH_CALLS = {"effects": [Effect(name="charge", keys_honoured_for=900 * DAY)]}
RESTORED = "restored.documents.azure.com"
STORED_BY_0_16 = json.loads(Path(__file__).with_name("polls_of_0_16.json").read_text())
"""A poll's partition as release 0.16.0 has left it.

* `without a record`: It has run February's time.
* `after a rollback`: It has found a record in which February's time was failing, and has run March's.
"""


@pytest.mark.parametrize("for_each", [None, MEMBER])
@pytest.mark.parametrize("seed", range(12))
@virtual_time
async def test_the_latest_time_takes_effect_once_or_is_listed(seed, for_each):
    random = seeded("polls", seed)
    gym = await opened("ann", schedule="0 0 7 * * *", **POLL | {"for_each": for_each})
    partition = "ann" if for_each else "billing"

    async def misbehave(_occurrence):
        kind = random.choice(["works", "works", "fails", "rejects", "crashes"])
        if kind == "crashes":
            await gym.crash()
        if kind != "works":
            raise {"fails": KeyError, "rejects": Refused}[kind]("Not today.")

    gym.before_charge = misbehave
    latest = at(1, 31, 7)
    hosts_next = latest + DAY
    times_with_a_host = set()

    for _ in range(10):
        latest += random.choice([1, 1, 2, 4, 40]) * DAY
        times_with_a_host.add(latest)
        await gym.wait_until(latest + random.choice([0, 1, 600]) * MINUTE)

        gym.fault = lambda *_: random.choice(FAULTS) if random.random() < 0.1 else None
        if random.random() < 0.3:
            await gym.resume()
        await gym.fire(hosts_next, past_due=gym.clock.now() > hosts_next)
        if random.random() < 0.7:  # Otherwise the instance is lost before the host stores its status.
            hosts_next = latest + DAY

        gym.fault = lambda *_: None
        for _ in range(2):
            await gym.resume(gym.clock.now() + 61 * MINUTE)
        await gym.wait_until(gym.clock.now() + 5 * MINUTE)

        progress = await gym.progress()
        crashed = [step for step in progress.problems() if step.state is State.CRASHED]
        listed = {step.due for step in progress.problems()}
        listed |= {behind.last for behind in times_behind(progress, crashed, latest, catch_up=False)}
        assert (latest in await gym.billed(partition)) or (latest in listed)

    gym.before_charge = failing(KeyError)
    await gym.operate("retry")
    await gym.resume()

    billed = await gym.billed(partition)
    assert latest in billed
    assert len(billed) == len(set(billed))
    assert {due for _, due in gym.runs} <= times_with_a_host
    assert (await gym.progress()).steps() == []


@virtual_time
async def test_a_failed_time_is_listed_and_runs_again():
    gym = await opened(**POLL)
    gym.before_charge = failing(KeyError, "")
    await gym.fire(FEB)
    assert await gym.problems() == [("", FEB, State.FAILING)]

    gym.before_charge = failing(KeyError)
    await gym.resume(FEB + 5 * MINUTE)

    assert await gym.billed() == [FEB]


@pytest.mark.parametrize("first_resumed", [None, at(1, 31, 13), at(4, 10)])
@virtual_time
async def test_only_the_latest_time_runs_after_an_outage(first_resumed):
    gym = Gym(**POLL)
    if first_resumed:
        await gym.resume(first_resumed)

    await gym.fire(FEB, past_due=True, now=at(4, 10))

    assert gym.runs == [("", APR)]


@virtual_time
async def test_a_repeated_firing_does_not_bring_back_a_time_that_was_replaced():
    gym = await opened(retention=100 * DAY, **POLL)
    gym.before_charge = failing(KeyError, "")
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError)

    await gym.fire(FEB, past_due=True, now=at(3, 10))

    assert await gym.billed() == [MAR]


@pytest.mark.parametrize(("catch_up", "expected"), [(False, [APR]), (True, [APR, FEB])])
@virtual_time
async def test_a_time_before_the_timers_first_runs_late_only_with_catch_up(catch_up, expected):
    gym = Gym(**POLL | {"catch_up": catch_up})
    await gym.fire(APR)

    await gym.fire(FEB, past_due=True, now=APR + MINUTE)

    assert await gym.billed() == expected


async def crashed_in_february(**options):
    gym = await opened(**POLL | options)
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError, "", times=[FEB])
    return gym


@pytest.mark.parametrize("retention", [10 * DAY, 100 * DAY], ids=["is too old", "fails"])
@virtual_time
async def test_a_time_that_has_waited_for_a_crashed_one_replaces_it_if_that_does_not_finish(retention):
    gym = await crashed_in_february(retention=retention)

    await gym.fire(MAR)

    assert await gym.billed() == [MAR]
    assert await gym.problems() == []


@virtual_time
async def test_a_crashed_time_that_may_have_made_calls_is_not_replaced():
    gym = await crashed_in_february(retention=100 * DAY, **WITH_CALLS)

    await gym.fire(MAR)

    assert await gym.billed() == []
    assert await gym.problems() == [("", FEB, State.FAILING)]


@virtual_time
async def test_a_rejected_time_that_fails_on_request_stays_listed():
    gym = await crashed_in_february(retention=100 * DAY)
    gym.before_charge = failing(Refused, "", times=[FEB])
    await gym.fire(MAR)

    gym.before_charge = failing(KeyError, "")
    await gym.operate("retry")
    await gym.resume()

    assert await gym.problems() == [("", FEB, State.FAILING)]


@virtual_time
async def test_a_firing_adds_one_read_and_two_writes_of_the_record():
    gym = await opened(**POLL)
    gym.requests.clear()

    await gym.fire(FEB)

    assert gym.requests == {"read": 1 + 1, "commit": 1 + 2}  # The handler reads one document.


@pytest.mark.parametrize("catch_up", [False, True])
@virtual_time
async def test_a_repeated_firing_for_the_latest_time_is_left_to_its_marker(catch_up):
    gym = await opened(**POLL | {"catch_up": catch_up})
    await gym.fire(FEB)
    gym.requests.clear()

    await gym.fire(FEB, past_due=True)

    assert gym.requests["read"] == 2  # The record, and the marker.
    assert gym.runs == [("", FEB)]


@pytest.mark.parametrize(("catch_up", "marker_reads"), [(False, 1), (True, 0)])
@virtual_time
async def test_only_a_poll_looks_up_the_time_that_creates_its_record(catch_up, marker_reads):
    gym = Gym(**POLL | {"catch_up": catch_up})

    await gym.fire(FEB)

    assert gym.requests["read"] == 2 + marker_reads


@virtual_time
async def test_a_restore_neither_holds_a_poll_nor_reports_it_as_held():
    gym = await opened(**POLL)
    await gym.fire(FEB)
    gym.account = RESTORED
    await gym.wait_until(at(3, 10))
    assert not (await gym.progress()).is_held

    await gym.resume()

    assert await gym.billed() == [FEB, MAR]
    assert not any(report.held for report in gym.reports)


@pytest.mark.parametrize("options", [{"catch_up": True}, {"for_each": MEMBER}, WITH_CALLS])
@virtual_time
async def test_a_restore_holds_every_other_timer(options):
    gym = await opened("ann", **POLL | options)
    gym.account = RESTORED

    await gym.resume(at(2, 10))

    assert gym.runs == []
    assert gym.reports[-1].held == 1


async def upgraded(state, now):
    gym = Gym(**POLL)
    await gym.wait_until(now)
    await gym.store.commit("billing", [Create(document["id"], document) for document in STORED_BY_0_16[state]])
    return gym


@pytest.mark.parametrize("resumes_first", [False, True])
@pytest.mark.parametrize("named", [FEB, MAR], ids=["the host repeats it", "a manual run"])
@virtual_time
async def test_the_last_time_that_0_16_ran_without_a_record_does_not_run_again(named, resumes_first):
    gym = await upgraded("without a record", FEB + MINUTE)
    if resumes_first:
        await gym.resume()

    assert await gym.fire(named, past_due=named == FEB, now=FEB + 2 * MINUTE) is None
    await gym.resume(FEB + 10 * MINUTE)
    await gym.fire(MAR)

    assert gym.runs == [("", MAR)]
    assert await gym.billed() == [FEB, MAR]


@virtual_time
async def test_a_poll_continues_from_the_record_that_0_16_kept_after_a_rollback():
    gym = await upgraded("after a rollback", MAR + MINUTE)

    await gym.resume()
    await gym.fire(APR)

    assert gym.runs == [("", APR)]
    assert await gym.billed() == [MAR, APR]
