"""Tests that a step that hangs, crashes or is slow costs only its own slot, and that runs respect each other."""

import asyncio
from collections import Counter
from datetime import timedelta

import pytest

from shared.idempotency import Refused
from shared.timers import batches
from shared.timers.progress import CRASH
from shared.timers.record import State, Step
from tests.support.effect_bench import virtual_time
from tests.support.gym import LOST_REQUEST, LOST_RESPONSE, at, failing, hanging, opened

FEB, MAR, APR = (at(month, 1, 2) for month in (2, 3, 4))
SECOND = timedelta(seconds=1)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
LIMIT = 1_790


def members(count):
    return [f"m{number:04}" for number in range(count)]


async def slow_gym(names, seconds, **options):
    gym = await opened(*names, effects=[], **options)
    gym.invocation_limit = LIMIT
    gym.before_charge = lambda _: asyncio.sleep(seconds)
    return gym


async def add_unfinished(gym, partition, state, cause, retry_at=FEB, tries=1):
    progress = await gym.progress()
    step = Step(partition=partition, due=FEB, state=state, began=FEB, retry_at=retry_at, tries=tries, cause=cause)
    progress.record.add(step)
    await progress.save()


@pytest.mark.parametrize(("count", "within"), [(500, 3 * MINUTE), (5_000, 90 * MINUTE)])
@virtual_time
async def test_one_percent_of_hanging_members_do_not_delay_the_others_by_hours(count, within):
    names = members(count)
    gym = await opened(*names, effects=[])
    gym.invocation_limit = LIMIT
    gym.before_charge = hanging(*names[7::100])
    await gym.wait_until(FEB - MINUTE)

    host = asyncio.create_task(gym.host(FEB + within))
    await gym.wait_until(FEB + within)
    assert [name for name in names if await gym.billed(name) != [FEB]] == names[7::100]

    await host
    assert not any(report.crashed for report in gym.reports)


def count_record_writes(gym):
    writes = []
    gym.fault = lambda method, arguments: writes.append(1) if (method, arguments[0]) == ("commit", "billing") else None
    return writes


@pytest.mark.parametrize("slots", [4, 16])
@pytest.mark.parametrize("slow_seconds", [25, 100])
@virtual_time
async def test_a_slow_member_keeps_only_its_own_slot(slots, slow_seconds):
    names = members(1_000)
    seconds = dict.fromkeys(names, 1) | dict.fromkeys(names[57::100], slow_seconds)
    gym = await slow_gym(names, 0, max_concurrency=slots)
    running = set()
    starts = []

    async def charge(occurrence):
        running.add(occurrence.step)
        starts.append((asyncio.get_running_loop().time(), len(running)))
        await asyncio.sleep(seconds[occurrence.step])
        running.remove(occurrence.step)

    gym.before_charge = charge
    writes = count_record_writes(gym)
    await gym.fire(FEB)

    with_busy_slots = sum(seconds.values()) / slots
    assert starts[-1][0] - starts[0][0] <= with_busy_slots
    assert max(at_once for _, at_once in starts) == slots
    assert len(starts) == len(names)
    assert len(writes) <= 12 + (with_busy_slots + slow_seconds) / 30 + 1


@virtual_time
async def test_catching_up_for_a_few_members_costs_one_write_for_each_time():
    names = members(16)
    gym = await slow_gym(names, 0)
    await gym.fire(FEB)

    gym.before_charge = lambda occurrence: asyncio.sleep(1 + names.index(occurrence.step) / 10)
    writes = count_record_writes(gym)
    await gym.fire(at(12, 1, 2))

    assert len(await gym.billed(names[0])) == 11
    assert len(writes) == 10 + 1


@virtual_time
async def test_quick_steps_and_an_idle_timer_cost_no_renewals():
    gym = await slow_gym(members(1_000), 1)
    gym.requests.clear()
    await gym.resume()
    assert gym.requests == {"read": 1}
    assert len(gym.reports) == 1

    writes = Counter()
    gym.fault = lambda method, arguments: writes.update([method] if arguments[0] == "billing" else [])
    await gym.fire(FEB)
    assert writes == {"read": 1, "commit": 12}


@virtual_time
async def test_a_slow_step_costs_one_write_in_30_seconds_and_never_looks_crashed():
    gym = await slow_gym(["ann"], 595)
    gym.requests.clear()
    firing = asyncio.create_task(gym.fire(FEB))

    for minutes in range(1, 10):
        await gym.wait_until(FEB + minutes * MINUTE + SECOND)
        progress = await gym.progress()
        assert (progress.is_running, progress.problems()) == (True, [])

    await firing
    assert gym.requests["commit"] == 1 + 19 + 2


@virtual_time
async def test_a_crash_shows_after_three_minutes():
    gym = await slow_gym(["ann"], 0)
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    await gym.wait_until(FEB + 3 * MINUTE - SECOND)
    assert await gym.problems() == []
    await gym.wait_until(FEB + 3 * MINUTE)
    assert await gym.problems() == [("ann", FEB, State.CRASHED)]


@virtual_time
async def test_a_firing_retries_the_crash_of_the_firing_before_it_at_once():
    gym = await opened("ann")
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    gym.before_charge = failing(KeyError)
    await gym.fire(FEB, past_due=True, now=FEB + MINUTE)

    assert await gym.billed("ann") == [FEB]


@virtual_time
async def test_the_firing_for_the_next_time_retries_a_crash_at_once():
    gym = await opened("ann", schedule="0 0,1 2 1 * *")
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    gym.before_charge = failing(KeyError)
    await gym.fire(FEB + MINUTE)

    assert await gym.billed("ann") == [FEB, FEB + MINUTE]


@pytest.mark.parametrize(
    ("first", "second"),
    [(FEB, FEB), (FEB, None), (None, FEB)],
    ids=["a manual run with the firing's status", "a manual run without it", "a firing during a manual run"],
)
@virtual_time
async def test_a_manual_run_and_a_firing_do_not_take_each_other_for_crashed(first, second):
    gym = await slow_gym(["ann"], 60)
    await gym.resume()
    earlier = asyncio.create_task(gym.fire(first, now=FEB))
    later = asyncio.create_task(gym.fire(second, now=FEB + 10 * SECOND))

    await gym.wait_until(FEB + 20 * SECOND)
    steps = (await gym.progress()).steps()
    await asyncio.gather(earlier, later)

    assert [(step.state, step.tries) for step in steps] == [(State.RUNNING, 1)]
    assert await gym.billed("ann") == [FEB]


@virtual_time
async def test_a_manual_run_for_a_later_time_does_not_take_a_firing_for_crashed():
    gym = await slow_gym(["ann"], 100, schedule="0 0,1 2 1 * *")
    firing = asyncio.create_task(gym.fire(FEB))

    await gym.fire(now=FEB + 70 * SECOND)
    await firing

    assert gym.runs == [("ann", FEB), ("ann", FEB + MINUTE)]


@virtual_time
async def test_a_member_that_crashes_a_poll_starves_no_other():
    names = members(120)
    gym = await slow_gym(names, 1, schedule="0 */10 * * * *", catch_up=False)

    async def crash(occurrence):
        if occurrence.step == names[7]:
            await gym.crash()

    gym.after_charge = crash
    await gym.host(at(1, 31, 13, 5))

    assert [name for name in names if at(1, 31, 13) not in await gym.billed(name)] == [names[7]]
    assert gym.reports[-1].crashed == 1


@virtual_time
async def test_a_crashed_step_starts_only_when_nothing_else_runs_and_then_stays_alone():
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)
    await gym.join("cy")

    running, together = set(), []

    async def note(occurrence):
        running.add(occurrence.step)
        together.append((occurrence.due, len(running)))
        await asyncio.sleep(100)
        running.remove(occurrence.step)

    gym.before_charge = note
    await gym.fire(MAR)

    assert together[:3] == [(MAR, 1), (FEB, 1), (FEB, 1)]


@virtual_time
async def test_no_time_replaces_a_running_step():
    gym = await slow_gym(["ann"], 100, schedule="0 * * * * *", catch_up=False)
    resumed = asyncio.create_task(gym.resume(at(1, 31, 12, 1)))

    await gym.fire(at(1, 31, 12, 2))
    assert len(gym.runs) == 1

    await resumed
    assert await gym.billed("ann") == [at(1, 31, 12, 1), at(1, 31, 12, 2)]


@virtual_time
async def test_resume_timers_starts_nothing_beside_a_run_that_has_steps_to_start():
    names = members(150)
    gym = await slow_gym(names, 5, max_concurrency=1)
    firing = asyncio.create_task(gym.fire(FEB))

    await gym.resume(FEB + 5 * MINUTE + SECOND)
    assert len(gym.runs) == 61

    await firing
    assert gym.runs == [(name, FEB) for name in names]


@virtual_time
async def test_a_run_has_the_lease_from_its_first_batch_and_enters_no_other_while_its_slots_are_full(monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 1)
    gym = await slow_gym(["ann", "bob"], 100, max_concurrency=1)
    firing = asyncio.create_task(gym.fire(FEB))

    for seconds in (10, 70):
        await gym.resume(FEB + seconds * SECOND)
        assert [step.partition for step in (await gym.progress()).steps()] == ["ann"]
        assert gym.runs == [("ann", FEB)]

    await firing


@virtual_time
async def test_a_run_that_is_out_of_time_leaves_its_queued_steps_and_the_lease_to_another():
    gym = await slow_gym(["ann", "bob"], 0, max_concurrency=1)
    gym.before_charge = hanging("ann")
    firing = asyncio.create_task(gym.fire(FEB))

    await gym.resume(FEB + 20 * MINUTE)

    assert await gym.billed("bob") == [FEB]
    await firing


@virtual_time
async def test_a_run_that_has_lost_the_lease_starts_no_more_steps(monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 5)
    names = members(20)
    gym = await slow_gym(names, 40, max_concurrency=1)
    resumed = asyncio.create_task(gym.resume(FEB))
    firing = asyncio.create_task(gym.fire(FEB, now=FEB + 5 * SECOND))

    await resumed
    assert [name for name, _ in gym.runs] == [names[0], names[5]]
    assert await gym.problems() == []

    await firing
    assert sorted(gym.runs) == [(name, FEB) for name in names]


@virtual_time
async def test_a_hanging_step_keeps_no_other_run_from_retrying():
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = hanging("ann")
    gym.after_charge = failing(KeyError, "bob")
    firing = asyncio.create_task(gym.fire(FEB))
    await gym.wait_until(FEB + MINUTE)

    gym.after_charge = failing(KeyError)
    await gym.resume(FEB + 6 * MINUTE)

    assert await gym.billed("bob") == [FEB]
    await firing


@virtual_time
async def test_a_failing_step_is_retried_beside_a_slow_step_of_the_same_run():
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = failing(KeyError, "bob")
    await gym.fire(FEB)

    gym.before_charge = hanging("ann")
    firing = asyncio.create_task(gym.fire(MAR))
    await gym.wait_until(MAR + MINUTE)

    assert await gym.billed("bob") == [FEB, MAR]
    await firing


@pytest.mark.parametrize("tries", [1, 2])
@virtual_time
async def test_a_step_that_has_timed_out_is_retried_last(tries):
    gym = await slow_gym(["ann"], 0)
    gym.before_charge = hanging("ann")
    await gym.fire(FEB)
    await gym.join("bob")
    await add_unfinished(gym, "bob", State.FAILING, "KeyError", retry_at=FEB + HOUR, tries=tries)

    await gym.resume(FEB + HOUR)

    assert gym.runs[1:] == [("bob", FEB), ("ann", FEB)]


@virtual_time
async def test_no_retry_starts_beside_that_of_a_crashed_step():
    gym = await slow_gym([], 100)
    await gym.fire(FEB)
    await gym.join("ann", "bob")
    await add_unfinished(gym, "ann", State.CRASHED, CRASH)
    await add_unfinished(gym, "bob", State.FAILING, "KeyError", retry_at=FEB + MINUTE)

    resumed = asyncio.create_task(gym.resume(FEB + MINUTE))
    await gym.wait_until(FEB + MINUTE + 99 * SECOND)
    assert gym.runs == [("ann", FEB)]

    await resumed
    assert await gym.billed("bob") == [FEB]


@virtual_time
async def test_a_run_retries_one_step_of_a_partition_at_a_time():
    gym = await slow_gym(["ann"], 100)
    gym.before_charge = failing(Refused, "ann")
    await gym.fire(MAR)
    await gym.operate("retry")

    gym.before_charge = lambda occurrence: asyncio.sleep(100 if occurrence.due == FEB else 1)
    await gym.resume()

    assert await gym.billed("ann") == [FEB, MAR]


@virtual_time
async def test_a_run_retries_the_step_of_another_that_has_died_meanwhile(monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 1)
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = lambda _: gym.crash()
    await gym.resume(FEB)

    gym.before_charge = lambda _: asyncio.sleep(200)
    await gym.fire(FEB, now=FEB + MINUTE)

    assert await gym.billed("ann") == [FEB]


@virtual_time
async def test_a_timer_that_is_behind_starves_no_member():
    names = members(60)
    gym = await slow_gym(names, 200, schedule="0 0 * * * *", max_concurrency=1)

    await gym.host(at(1, 31, 20))

    counts = [len(await gym.billed(name)) for name in names]
    assert min(counts) >= 2
    assert not any(report.crashed for report in gym.reports)


@virtual_time
async def test_a_failing_step_stays_listed_while_its_retry_hangs():
    gym = await slow_gym(["ann"], 0)
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(FEB)

    gym.before_charge = hanging("ann")
    resumed = asyncio.create_task(gym.resume(APR))
    await gym.wait_until(APR + 10 * MINUTE)

    progress = await gym.progress()
    [step] = progress.problems()
    assert (step.state, progress.is_step_running(step), progress.is_overdue) == (State.FAILING, True, False)
    await resumed


@virtual_time
async def test_a_retry_that_gets_no_slot_keeps_its_problem():
    gym = await slow_gym(["ann", "bob"], 0, max_concurrency=1)
    gym.before_charge = failing(KeyError, "ann", "bob")
    await gym.fire(FEB)

    gym.before_charge = hanging("ann")
    await gym.resume(FEB + HOUR)

    steps = (await gym.progress()).problems()
    assert [(step.partition, step.state, step.tries) for step in steps] == [
        ("ann", "failing", 2),
        ("bob", "failing", 1),
    ]


@pytest.mark.parametrize("fault", [LOST_REQUEST, LOST_RESPONSE])
@virtual_time
async def test_an_outage_of_the_record_cancels_and_repeats_no_step(fault):
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = lambda occurrence: asyncio.sleep(600 if occurrence.step == "ann" else 1)
    failures = []

    def outage(method, arguments):
        if method == "commit" and arguments[0] == "billing" and FEB + SECOND < gym.clock.now() < FEB + 7 * MINUTE:
            failures.append(method)
            return fault
        return None

    gym.fault = outage

    assert await gym.fire(FEB) is None
    assert gym.runs == [("ann", FEB), ("bob", FEB)]
    assert len(failures) == 13
    assert (await gym.progress()).steps() == []


def lose_the_records_response(gym, moment):
    def fault(method, arguments):
        return LOST_RESPONSE if (method, arguments[0], gym.clock.now()) == ("commit", "billing", moment) else None

    gym.fault = fault


@virtual_time
async def test_a_rejection_that_is_stored_again_after_a_lost_response_does_not_undo_an_operators_retry():
    gym = await slow_gym(["ann", "bob"], 0)
    gym.before_charge = hanging("ann")
    gym.after_charge = failing(Refused, "bob")
    lose_the_records_response(gym, FEB + 30 * SECOND)
    firing = asyncio.create_task(gym.fire(FEB))
    await gym.wait_until(FEB + 40 * SECOND)

    gym.after_charge = failing(Refused)
    assert await gym.operate("retry")
    await gym.resume(FEB + 5 * MINUTE)

    assert await gym.billed("bob") == [FEB]
    await firing


@virtual_time
async def test_a_step_that_is_handed_back_again_after_a_lost_response_stays_with_the_run_that_has_started_it():
    gym = await slow_gym(["ann", "bob"], 1_000, max_concurrency=1)
    lose_the_records_response(gym, FEB + 900 * SECOND)
    firings = asyncio.gather(gym.fire(FEB), gym.fire(now=FEB + 910 * SECOND))

    await gym.wait_until(FEB + 935 * SECOND)

    assert [step.state for step in (await gym.progress()).steps("bob")] == [State.RUNNING]
    await firings


@virtual_time
async def test_a_step_that_another_run_has_rejected_while_it_waited_for_a_slot_does_not_start():
    gym = await slow_gym(["ann", "bob"], 100, max_concurrency=1)
    firing = asyncio.create_task(gym.fire(FEB))
    await gym.wait_until(FEB + SECOND)

    gym.before_charge = failing(Refused, "bob")
    await gym.fire(FEB, past_due=True)
    await firing

    assert gym.runs.count(("bob", FEB)) == 1
    assert await gym.problems() == [("bob", FEB, State.REJECTED)]


@virtual_time
async def test_a_step_that_is_skipped_while_it_waits_for_a_slot_does_not_start():
    gym = await slow_gym(["ann", "bob"], 100, max_concurrency=1)
    firing = asyncio.create_task(gym.fire(FEB))
    await gym.wait_until(FEB + SECOND)

    await gym.operate("skip", FEB, "bob")
    await firing

    assert gym.runs == [("ann", FEB)]


@virtual_time
async def test_a_run_that_cannot_vouch_starts_no_step_that_is_listed_as_crashed():
    gym = await slow_gym(["ann", "bob"], 200, max_concurrency=1)
    gym.fault = lambda _, arguments: LOST_REQUEST if arguments[0] == "billing" and gym.runs else None
    firing = asyncio.create_task(gym.fire(FEB))

    await gym.wait_until(FEB + 190 * SECOND)
    assert len(await gym.problems()) == 2

    await firing
    assert gym.runs == [("ann", FEB)]


@pytest.mark.parametrize("state", [State.RUNNING, State.CRASHED])
@virtual_time
async def test_a_late_rejection_from_a_blocked_worker_does_not_overwrite_a_later_try(state):
    gym = await slow_gym(["ann"], 0)

    async def block_and_refuse(_occurrence):
        gym.workers[-1].blocked_until = FEB + 10 * MINUTE
        gym.before_charge = lambda _: asyncio.sleep(600) if state is State.RUNNING else gym.crash()
        raise Refused("No.")

    gym.before_charge = block_and_refuse
    resumed = asyncio.gather(gym.resume(FEB + 6 * MINUTE), gym.resume(FEB + 9.5 * MINUTE))
    await gym.fire(FEB)

    [step] = (await gym.progress()).record.steps()
    assert (step.state, step.tries) == (state, 2)
    await resumed


@virtual_time
async def test_a_late_rejection_from_a_blocked_worker_replaces_its_supposed_crash():
    gym = await slow_gym(["ann"], 0)

    async def block_and_refuse(_occurrence):
        gym.workers[-1].blocked_until = FEB + 10 * MINUTE
        raise Refused("No.")

    gym.before_charge = block_and_refuse
    await asyncio.gather(gym.fire(FEB), gym.resume(FEB + 4 * MINUTE))

    assert gym.reports[-1].crashed == 1
    assert await gym.problems() == [("ann", FEB, State.REJECTED)]


@virtual_time
async def test_a_conflict_loses_no_batch_of_a_time_before_the_timers_start(monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 2)
    names = members(6)
    gym = await opened(*names)
    await gym.fire(FEB)

    async def change_the_record(occurrence):
        if occurrence.step == names[0]:
            await gym.operate("skip", MAR, "somebody else")

    gym.before_charge = change_the_record
    await gym.fire(at(1, 1, 2), past_due=True)

    assert [len(await gym.billed(name)) for name in names] == [2] * 6
