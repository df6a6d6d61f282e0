"""Tests that each scheduled time runs once in each partition, through outages, failures and crashes."""

import asyncio
import json
from datetime import timedelta

import pytest

from shared.idempotency import CommitConflict, Occurrence, Refused, Replace, TransientFailure
from shared.timers.firing import OccurrenceRejected
from shared.timers.record import RECORD_PREFIX, State
from tests.support.effect_bench import virtual_time
from tests.support.gym import CRASH, LOST_REQUEST, LOST_RESPONSE, Gym, at, failing, opened

FEB, MAR, APR, MAY = (at(month, 1, 2) for month in (2, 3, 4, 5))
PLAIN = {"for_each": None, "effects": []}
MINUTE = timedelta(minutes=1)


def record_documents(gym):
    stored = gym.store._partitions["billing"]
    return {id: version.text for id, version in stored.items() if id.startswith(RECORD_PREFIX)}


@virtual_time
async def test_the_months_of_an_outage_run_oldest_first():
    gym = await opened("ann", "bob")

    assert await gym.fire(FEB, past_due=True, now=at(4, 10)) is None

    assert await gym.billed("ann") == await gym.billed("bob") == [FEB, MAR, APR]


@virtual_time
async def test_no_time_before_the_first_deployment_runs():
    gym = await opened("ann")
    await gym.fire(FEB, now=at(1, 31, 13))  # A manual run has a future `Next`.

    assert gym.runs == []
    assert (await gym.progress()).next == FEB


@pytest.mark.parametrize("resumed_first", [False, True])
@virtual_time
async def test_an_upgrade_after_an_outage_runs_only_the_time_that_the_host_names(resumed_first):
    gym = Gym()
    await gym.join("ann")
    await gym.wait_until(at(4, 10))
    if resumed_first:
        await gym.resume()

    await gym.fire(FEB, past_due=True)
    await gym.fire(MAY)

    assert await gym.billed("ann") == [FEB, MAY]


@pytest.mark.parametrize(("has_record", "expected"), [(False, [APR]), (True, [FEB, MAR, APR])])
@virtual_time
async def test_a_manual_run_of_a_disabled_timer_does_not_stop_at_its_old_status(has_record, expected):
    gym = await opened(**PLAIN) if has_record else Gym(**PLAIN)
    gym.settings["AzureWebJobs.bill.Disabled"] = "true"
    await gym.resume(at(4, 10))
    assert gym.runs == []

    for _ in range(2):
        assert await gym.fire(FEB) is None

    assert await gym.billed() == expected


@virtual_time
async def test_a_repeated_firing_does_not_bill_a_member_who_has_joined_since():
    gym = await opened("ann")
    await gym.fire(FEB)
    await gym.join("bob")

    await gym.fire(FEB, past_due=True, now=at(2, 20))

    assert gym.runs == [("ann", FEB)]


@virtual_time
async def test_a_failure_holds_up_only_its_own_partition():
    gym = await opened("ann", "bob")
    gym.after_charge = failing(KeyError, "ann", times=[FEB])

    for due in (FEB, MAR, APR):
        assert isinstance(await gym.fire(due), KeyError)
    assert (await gym.billed("ann"), await gym.billed("bob")) == ([], [FEB, MAR, APR])
    [step] = (await gym.progress()).problems()
    assert (step.partition, step.due, step.cause) == ("ann", FEB, "KeyError")

    gym.after_charge = failing(KeyError)
    await gym.resume(at(4, 2))
    assert await gym.billed("ann") == [FEB, MAR, APR]
    assert len(gym.charges["ann", FEB]) == 1


@virtual_time
async def test_a_failed_step_is_retried_after_5_20_and_60_minutes():
    gym = await opened("ann")
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(FEB)

    retried = []
    for minutes in range(1, 150):
        gym.runs.clear()
        assert await gym.resume(FEB + minutes * MINUTE) is None
        retried += [minutes] if gym.runs else []

    assert retried == [5, 25, 85, 145]


@virtual_time
async def test_a_dead_workers_claim_uses_up_no_try():
    gym = await opened("ann")
    gym.after_charge = lambda _: gym.crash()
    await gym.fire(FEB)
    gym.after_charge = failing(KeyError)

    assert isinstance(await gym.fire(FEB, past_due=True, now=FEB + MINUTE), TransientFailure)
    [step] = (await gym.progress()).problems()
    assert (step.state, step.tries) == (State.CRASHED, 1)

    await gym.resume(FEB + 2 * MINUTE)
    assert await gym.billed("ann") == [FEB]
    assert await gym.problems() == []


@virtual_time
async def test_each_crash_uses_up_a_try():
    gym = await opened("ann")
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    for minutes in range(1, 30):
        await gym.resume(FEB + minutes * MINUTE)

    [step] = (await gym.progress()).problems()
    assert (step.state, step.tries, step.retry_at) == (State.CRASHED, 3, FEB + 85 * MINUTE)


@virtual_time
async def test_the_claim_of_a_step_that_has_not_crashed_is_a_failure():
    gym = await opened("ann")
    gym.after_charge = lambda _: gym.crash()
    await gym.fire(FEB)
    progress = await gym.progress()
    [running] = progress.record.steps()
    progress.record.replace(running, running.with_cause(State.FAILING, "KeyError"))
    await progress.save()

    await gym.fire(FEB, past_due=True, now=FEB + MINUTE)

    [step] = (await gym.progress()).problems()
    assert (step.state, step.tries) == (State.FAILING, 2)


@virtual_time
async def test_a_rejection_delays_nothing_and_runs_again_only_on_request():
    gym = await opened("ann")
    gym.before_charge = failing(Refused, "ann", times=[FEB])
    assert isinstance(await gym.fire(FEB), OccurrenceRejected)

    gym.before_charge = failing(Refused)
    await gym.fire(MAR)
    await gym.resume(at(3, 5))
    assert await gym.billed("ann") == [MAR]
    assert gym.reports[-1].rejected == 1

    await gym.operate("retry", "ann")
    await gym.resume()
    assert await gym.billed("ann") == [MAR, FEB]
    assert await gym.problems() == []


@virtual_time
async def test_a_rejection_after_a_call_holds_up_its_partition():
    gym = await opened("ann")
    gym.after_charge = failing(Refused, "ann", times=[FEB])

    await gym.fire(FEB)
    await gym.fire(MAR)

    assert await gym.problems() == [("ann", FEB, State.FAILING)]
    assert list(gym.charges) == [("ann", FEB)]


@virtual_time
async def test_a_step_that_always_kills_the_worker_ends_up_alone():
    members = [f"m{number:03}" for number in range(130)]
    gym = await opened(*members)
    gym.invocation_limit = 1_800

    async def crash(occurrence):
        if occurrence.step == "m020":
            await gym.crash()

    gym.after_charge = crash
    await gym.fire(FEB)
    await gym.resume(FEB + 2 * MINUTE)
    assert (await gym.problems(), gym.reports[-1].crashed) == ([], 0)

    for minutes in (31, 62, 93):
        await gym.resume(FEB + minutes * MINUTE)
    await gym.wait_until(FEB + 125 * MINUTE)

    assert await gym.problems() == [("m020", FEB, State.CRASHED)]
    assert [member for member in members if await gym.billed(member) != [FEB]] == ["m020"]
    assert gym.reports[-1].crashed == 1


@virtual_time
async def test_a_crashed_step_stays_listed_while_it_is_retried():
    gym = await opened("ann")
    gym.invocation_limit = 1_800
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    await gym.resume(FEB + 31 * MINUTE)
    assert (len(gym.runs), await gym.problems()) == (2, [("ann", FEB, State.CRASHED)])

    gym.before_charge = failing(KeyError)
    await gym.resume(FEB + 62 * MINUTE)
    assert (await gym.billed("ann"), await gym.problems()) == ([FEB], [])


@virtual_time
async def test_no_step_starts_in_the_second_half_of_an_invocation():
    members = [f"m{number:02}" for number in range(30)]
    gym = await opened(*members, max_concurrency=2, effects=[])
    gym.invocation_limit = 100
    gym.before_charge = lambda _: asyncio.sleep(10)

    assert await gym.fire(FEB) is None
    assert len(gym.runs) == 10
    assert await gym.problems() == []

    await gym.resume()
    await gym.resume()
    assert gym.runs == [(member, FEB) for member in members]


@virtual_time
async def test_no_time_begins_after_a_listing_that_has_taken_half_of_the_invocation(monkeypatch):
    gym = await opened("ann")
    gym.invocation_limit = 100
    list_partitions = type(gym.store).partitions

    async def list_slowly(store, where):
        await asyncio.sleep(60)
        return await list_partitions(store, where)

    monkeypatch.setattr(type(gym.store), "partitions", list_slowly)
    await gym.fire(FEB)

    progress = await gym.progress()
    assert (progress.next, progress.steps()) == (FEB, [])


@pytest.mark.parametrize(("catch_up", "expected"), [(True, [FEB, MAR]), (False, [MAR])])
@virtual_time
async def test_a_step_that_a_run_had_no_time_for_is_replaced_only_without_catch_up(catch_up, expected):
    gym = await opened("ann", "bob", catch_up=catch_up, max_concurrency=1, effects=[])
    gym.invocation_limit = 100
    gym.before_charge = lambda _: asyncio.sleep(60)
    await gym.fire(FEB)

    gym.before_charge = failing(KeyError)
    await gym.fire(MAR)

    assert await gym.billed("bob") == expected


@pytest.mark.parametrize("fault", [LOST_REQUEST, LOST_RESPONSE])
@pytest.mark.parametrize("write", [1, 2])
@virtual_time
async def test_a_failed_write_of_the_record_neither_repeats_nor_delays_a_step(fault, write):
    gym = await opened("ann", "bob")
    writes = []

    def fail_once(method, arguments):
        if method == "commit" and arguments[0] == "billing":
            writes.append(arguments)
            return fault if len(writes) == write else None
        return None

    gym.fault = fail_once

    assert await gym.fire(FEB) is None
    assert gym.runs == [("ann", FEB), ("bob", FEB)]
    assert (await gym.progress()).steps() == []


@virtual_time
async def test_a_first_firing_that_cannot_list_the_partitions_is_not_lost():
    gym = Gym()
    await gym.join("ann")
    gym.fault = lambda method, _: CRASH if method == "partitions" else None
    await gym.fire(FEB)

    await gym.wait_until(FEB + 20 * MINUTE)
    assert (await gym.progress()).is_overdue

    gym.fault = lambda *_: None
    await gym.resume()
    assert await gym.billed("ann") == [FEB]
    assert [report.overdue for report in gym.reports] == [1_200, 0]


@pytest.mark.parametrize(("members", "failures"), [(1_000, 400), (50_000, 5_000)])
@virtual_time
async def test_many_failing_partitions_stop_no_others_and_fill_no_document(members, failures):
    names = [f"member-{number:05}" for number in range(members)]
    bad = names[:: members // failures][:failures]
    gym = await opened(*names, effects=[])
    gym.before_charge = failing(KeyError, *bad)

    await gym.fire(FEB)

    assert [name for name in names if await gym.billed(name) != [FEB]] == bad
    assert [partition for partition, *_ in await gym.problems()] == bad
    assert max(map(len, record_documents(gym).values())) < 50_000
    assert (gym.requests["partitions"], gym.requests["find"]) == (1, 0)
    # The last batch costs a second write if some of its steps are still running when the first slot is free.
    assert gym.requests["commit"] - (1 + (members - failures) + members // 100) in (1, 2)

    assert len((await gym.operate("skip", FEB)).steps) == failures
    assert (await gym.problems(), len(record_documents(gym))) == ([], 1)


@pytest.mark.parametrize(
    ("key", "partitions"), [("/n:number", ["7", "10"]), ("/club,/n:number", ['["north",7]', '["south",7]'])]
)
@virtual_time
async def test_partitions_can_be_numeric_or_hierarchical(key, partitions):
    gym = Gym(key=key)
    await gym.join(*partitions)

    assert await gym.fire(FEB) is None

    assert [await gym.billed(partition) for partition in partitions] == [[FEB], [FEB]]


@virtual_time
async def test_without_catch_up_only_the_latest_missed_time_runs():
    gym = await opened("ann", "bob", catch_up=False, effects=[])
    gym.before_charge = failing(KeyError, "ann", times=[FEB])
    await gym.fire(FEB)

    await gym.fire(MAR, past_due=True, now=at(4, 10))

    assert (await gym.billed("ann"), await gym.billed("bob")) == ([APR], [FEB, APR])
    assert await gym.problems() == []


@virtual_time
async def test_without_catch_up_a_time_with_calls_is_finished_first():
    gym = await opened("ann", catch_up=False, retention=timedelta(days=200))
    gym.after_charge = failing(KeyError, "ann")
    await gym.fire(FEB)
    await gym.fire(MAR)

    gym.after_charge = failing(KeyError)
    await gym.fire(APR)

    assert await gym.billed("ann") == [FEB, APR]


@virtual_time
async def test_switching_catch_up_off_and_on_again_repeats_nothing():
    gym = await opened(**PLAIN)
    gym.deploy(catch_up=False, **PLAIN)
    await gym.fire(FEB)
    await gym.fire(MAR)

    gym.deploy(**PLAIN)
    await gym.fire(MAY)

    assert await gym.billed() == [FEB, MAR, APR, MAY]


@virtual_time
async def test_a_step_that_outlasts_its_marker_is_held_until_it_is_released():
    gym = await opened("ann", retention=timedelta(days=10))
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError)

    await gym.fire(MAR)
    assert await gym.problems() == [("ann", FEB, State.HELD)]
    assert not (await gym.progress()).will_run(Occurrence("billing", FEB, "ann"))

    assert (await gym.operate("retry")).may_repeat
    assert (await gym.progress()).will_run(Occurrence("billing", FEB, "ann"))

    await gym.resume()
    assert await gym.billed("ann") == [FEB, MAR]
    assert not (await gym.progress()).will_run(Occurrence("billing", FEB, "ann"))


@pytest.mark.parametrize(("command", "expected"), [(("retry",), [FEB, MAR, APR]), (("skip", MAR), [APR])])
@virtual_time
async def test_due_times_are_held_in_another_account(command, expected):
    gym = await opened("ann")
    gym.account = "restored.documents.azure.com"

    await gym.resume(at(2, 10))
    await gym.fire(MAR)
    assert (gym.runs, gym.reports[-1].held) == ([], 1)

    await gym.operate(*command)
    await gym.resume()
    await gym.fire(APR)
    assert await gym.billed("ann") == expected


@virtual_time
async def test_a_failing_step_is_held_in_another_account_although_no_time_is_due():
    gym = await opened("ann")
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError)
    gym.account = "restored.documents.azure.com"

    await gym.resume(at(2, 2))

    assert (gym.charges, gym.reports[-1].held) == ({}, 1)
    assert not (await gym.progress()).will_run(Occurrence("billing", FEB, "ann"))


@virtual_time
async def test_a_record_with_nothing_due_adopts_another_account():
    gym = await opened("ann")
    gym.account = "restored.documents.azure.com"
    await gym.resume()

    await gym.fire(FEB)

    assert await gym.billed("ann") == [FEB]


@virtual_time
async def test_a_timer_that_has_become_a_poll_is_not_held_in_another_account():
    gym = await opened(**PLAIN)
    gym.deploy(catch_up=False, **PLAIN)
    gym.account = "restored.documents.azure.com"

    await gym.fire(MAR)

    assert await gym.billed() == [MAR]


@virtual_time
async def test_future_times_can_be_skipped_in_one_partition():
    gym = await opened("ann", "bob")
    assert (await gym.operate("skip", MAR, "ann")).first == FEB
    assert not await gym.operate("skip", MAR, "ann")
    assert await gym.resume() is None

    for due in (FEB, MAR, APR):
        await gym.fire(due)

    assert (await gym.billed("ann"), await gym.billed("bob")) == ([APR], [FEB, MAR, APR])


@virtual_time
async def test_skipping_a_failing_time_lets_the_later_ones_run():
    gym = await opened(**PLAIN)
    gym.before_charge = failing(KeyError, "", times=[FEB])
    await gym.fire(APR)

    await gym.operate("skip", FEB)
    await gym.fire(FEB, past_due=True)

    assert await gym.billed() == [MAR, APR]
    assert await gym.problems() == []


@virtual_time
async def test_a_skip_during_a_run_is_kept():
    gym = await opened("ann")

    async def skip_march(occurrence):
        if occurrence.due == FEB:
            await gym.operate("skip", MAR)

    gym.before_charge = skip_march
    await gym.fire(FEB, past_due=True, now=APR)

    assert await gym.billed("ann") == [FEB, APR]


async def february_due(_now):
    yield Occurrence("billing", FEB)


async def nothing_due(_now):
    for occurrence in ():
        yield occurrence


@virtual_time
async def test_a_crash_of_a_timer_with_due_shows_when_its_invocation_has_timed_out():
    gym = Gym(due=february_due, **PLAIN)
    gym.invocation_limit = 1_800
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)

    for minutes in (29, 30):
        await gym.resume(FEB + minutes * MINUTE)

    assert [report.crashed for report in gym.reports] == [0, 1]


@virtual_time
async def test_a_timer_with_due_does_not_take_its_own_start_for_a_crash(monkeypatch):
    gym = Gym(due=february_due, **PLAIN)
    commit = type(gym.store).commit
    seen = []

    async def commit_twice(store, *arguments):
        monkeypatch.setattr(type(store), "commit", commit)
        await commit(store, *arguments)
        raise CommitConflict("The SDK has repeated the request.", index=0)

    async def look(_occurrence):
        seen.append((await gym.progress()).crashed_at)

    monkeypatch.setattr(type(gym.store), "commit", commit_twice)
    gym.before_charge = look
    await gym.fire(FEB)

    assert seen == [None]


@virtual_time
async def test_a_crash_of_a_timer_with_due_shows_until_a_run_ends():
    gym = Gym(due=february_due, **PLAIN)
    gym.invocation_limit = 1_800
    gym.before_charge = lambda _: gym.crash()
    await gym.fire(FEB)
    await gym.fire(now=FEB + 10 * MINUTE)
    await gym.resume()
    assert ((await gym.progress()).crashed_at, gym.reports[-1].crashed) == (FEB, 1)

    gym.before_charge = failing(KeyError)
    await gym.fire(MAR)
    assert (await gym.progress()).crashed_at is None


@virtual_time
async def test_a_timer_with_due_and_nothing_to_do_succeeds_during_an_outage():
    gym = Gym(due=nothing_due, **PLAIN)
    gym.fault = lambda *_: LOST_REQUEST

    assert await gym.fire(FEB) is None
    assert gym.clock.now() == FEB


async def given_due_after_a_failure(**options):
    """Return a gym whose timer has failed in February, and has then got `due=`."""
    gym = await opened(**PLAIN, **options)
    gym.before_charge = failing(KeyError, "")
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError)

    gym.deploy(due=nothing_due, **PLAIN)
    await gym.fire(now=FEB + MINUTE)
    return gym


@virtual_time
async def test_a_timer_that_has_got_due_is_neither_overdue_nor_held_in_another_account():
    gym = await given_due_after_a_failure()
    gym.account = "restored.documents.azure.com"

    assert await gym.resume(APR) is None

    report = gym.reports[-1]
    assert (report.overdue, report.held, report.failing) == (0, 0, 1)


@pytest.mark.parametrize("command", ["skip", "skip_steps"])
@virtual_time
async def test_a_step_from_before_a_timer_got_due_can_be_skipped(command):
    gym = await given_due_after_a_failure()

    await gym.operate(command, FEB)

    assert await gym.problems() == []


@pytest.mark.parametrize("is_fired", [False, True])
@virtual_time
async def test_a_poll_that_has_had_due_for_a_while_finishes_its_failed_time(is_fired):
    gym = await given_due_after_a_failure(catch_up=False)
    gym.deploy(catch_up=False, **PLAIN)
    await gym.wait_until(FEB + 10 * MINUTE)

    assert await (gym.fire(FEB, past_due=True) if is_fired else gym.resume()) is None

    assert (await gym.billed(), await gym.problems()) == ([FEB], [])


@virtual_time
async def test_the_stored_format():
    gym = await opened("ann", "bob")
    gym.before_charge = failing(KeyError, "bob")
    await gym.fire(FEB)

    [document] = map(json.loads, record_documents(gym).values())
    assert document["timer"]["steps"][0].pop("place").startswith("tests.support.gym.failing.<locals>.fail, line ")
    monthly = {"schedule": "0 0 2 1 * *"}
    february = "2026-02-01T02:00:00Z"
    step = {"partition": "bob", "due": february, "state": "failing", "began": february}
    assert document == {
        "id": "marker-timer-0c95c7ece1ce1a9750275ef1c6d7ad6b278f70d6",
        "memberId": "billing",
        "type": "timerProgress",
        "timer": {
            "format": 1,
            "account": "gym.documents.azure.com",
            "cursor": {
                "timetable": monthly,
                "since": february,
                "next": "2026-03-01T02:00:00Z",
                "spans": [{"timetable": monthly, "first": february, "last": february}],
            },
            "catchesUp": True,
            "begun": 2,
            "total": 2,
            "workedAt": february,
            "steps": [step | {"retryAt": "2026-02-01T02:05:00Z", "tries": 1, "cause": "KeyError", "code": "Other"}],
            "pages": [],
        },
    }


@pytest.mark.parametrize(("damage", "text"), [({"format": 2}, "newer release"), ({"cursor": 7}, "damaged")])
@virtual_time
async def test_an_unreadable_record_runs_nothing(damage, text):
    gym = await opened("ann")
    [id] = record_documents(gym)
    stored = await gym.store.read("billing", id)
    await gym.store.commit(
        "billing", [Replace(id, stored.body | {"timer": stored.body["timer"] | damage}, stored.etag)]
    )

    error = await gym.fire(FEB)

    assert isinstance(error, TransientFailure)
    assert text in str(error)
    assert gym.runs == []
    assert gym.clock.now() == FEB  # Waiting would not help.
