"""Tests that a timer reports the work that it owes or leaves out, and nothing once it has recovered."""

import asyncio
from datetime import timedelta

import pytest

from shared.host_rules.schedules import END_OF_TIME
from shared.idempotency import Create, Occurrence, Refused
from shared.idempotency.database.store import Listing
from shared.timers.firing import OccurrenceRejected
from shared.timers.record import State
from shared.timers.step_runner import GONE
from tests.support.effect_bench import virtual_time
from tests.support.gym import MONTHLY, Gym, at, failing, opened

FEB, MAR, APR = (at(month, 1, 2) for month in (2, 3, 4))
MINUTE = timedelta(minutes=1)
NEVER = "0 0 5 31 2 *"


async def causes(gym):
    return [(step.due, step.state, step.cause) for step in (await gym.progress()).steps()]


@virtual_time
async def test_a_tried_step_and_the_times_behind_it_are_listed_when_its_member_is_gone():
    gym = await opened("ann", "bob")
    gym.after_charge = failing(KeyError, "ann")
    await gym.fire(FEB)
    await gym.fire(MAR)

    await gym.leave("ann")
    gym.runs.clear()
    await gym.resume(at(3, 2))
    await gym.fire(APR)
    assert await causes(gym) == [(FEB, State.REJECTED, GONE), (MAR, State.REJECTED, GONE)]
    assert gym.runs == [("bob", APR)]

    await gym.join("ann")
    gym.after_charge = failing(KeyError)
    await gym.operate("retry")
    await gym.resume()
    assert (await gym.billed("ann"), await causes(gym)) == ([FEB, MAR], [])


@pytest.mark.parametrize("gone", ["ann", "cy"], ids=["before another", "after another"])
@virtual_time
async def test_a_run_that_has_listed_the_members_does_not_retry_one_who_is_gone(gone):
    gym = await opened("bob", gone)
    gym.before_charge = failing(KeyError, gone)
    await gym.fire(FEB)

    await gym.leave(gone)
    gym.runs.clear()
    await gym.fire(MAR)

    assert gym.runs == [("bob", MAR)]


@virtual_time
async def test_a_step_that_committed_before_a_crash_is_not_listed_when_its_member_is_gone():
    gym = await opened("ann")
    gym.fault = lambda method, arguments: "crash" if gym.runs and arguments[0] == "billing" else None
    await gym.fire(FEB)
    assert await gym.billed("ann") == [FEB]

    gym.fault = lambda *_: None
    await gym.leave("ann")
    await gym.resume(at(2, 2))

    assert await causes(gym) == []


@virtual_time
async def test_the_marker_of_another_time_in_its_entity_does_not_finish_a_step_whose_member_is_gone():
    gym = await opened("ann", entity_id=lambda _: "ledger", effects=[])
    await gym.fire(FEB)
    assert isinstance(await gym.fire(MAR), OccurrenceRejected)

    await gym.leave("ann")
    await gym.operate("retry")
    await gym.resume()

    assert await gym.billed("ann") == [FEB]
    assert await causes(gym) == [(MAR, State.REJECTED, GONE)]


@virtual_time
async def test_a_member_who_is_gone_before_its_first_try_is_dropped():
    gym = await opened("ann", "bob", max_concurrency=1)
    gym.invocation_limit = 100
    gym.before_charge = lambda _: asyncio.sleep(60)
    await gym.fire(FEB)

    await gym.leave("bob")
    await gym.resume()

    assert (gym.runs, await causes(gym)) == ([("ann", FEB)], [])


@virtual_time
async def test_without_catch_up_a_failing_step_is_dropped_when_its_member_is_gone():
    gym = await opened("ann", catch_up=False)
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(FEB)

    await gym.leave("ann")
    await gym.resume(at(2, 2))

    assert await causes(gym) == []


@pytest.mark.parametrize("catch_up", [True, False])
@virtual_time
async def test_a_timer_whose_runs_outlast_its_period_is_overdue_only_while_it_owes_times(catch_up):
    gym = await opened("ann", schedule="0 */5 * * * *", catch_up=catch_up, effects=[])
    gym.invocation_limit = 1_790
    gym.before_charge = lambda _: asyncio.sleep(420)
    await gym.host(at(1, 31, 16))
    assert (gym.reports[-1].overdue > 900) == catch_up

    gym.before_charge = failing(KeyError)
    await gym.host(at(1, 31, 17))
    assert (gym.reports[-1].overdue, (await gym.progress()).is_overdue) == (0, False)


@pytest.mark.parametrize(("catch_up", "overdue"), [(True, 16 * 60), (False, 0)])
@virtual_time
async def test_a_running_timer_that_catches_up_is_overdue_15_minutes_after_the_next_time(catch_up, overdue):
    gym = await opened("ann", schedule="0 */5 * * * *", catch_up=catch_up)
    gym.before_charge = lambda _: asyncio.sleep(1_500)
    firing = asyncio.create_task(gym.fire(at(1, 31, 12, 5)))

    await gym.wait_until(at(1, 31, 12, 25))
    assert not (await gym.progress()).is_overdue
    await gym.wait_until(at(1, 31, 12, 26))
    assert (await gym.progress()).event().overdue == overdue
    await firing


@virtual_time
async def test_the_retry_of_an_old_rejection_does_not_make_a_timer_overdue():
    gym = await opened("ann")
    gym.before_charge = failing(Refused, "ann", times=[FEB])
    await gym.fire(APR)

    await gym.operate("retry")

    assert not (await gym.progress()).is_overdue


@virtual_time
async def test_a_schedule_without_a_further_time_only_postpones_the_times():
    gym = await opened("ann", schedule="%Schedule%", catch_up=True, settings={"Schedule": MONTHLY})
    gym.settings["Schedule"] = NEVER

    await gym.resume(at(1, 31, 18))
    await gym.resume(FEB + 20 * MINUTE)
    assert isinstance(await gym.fire(), OccurrenceRejected)
    assert (gym.runs, gym.reports[-1].overdue) == ([], 1_200)

    gym.settings["Schedule"] = MONTHLY
    await gym.resume(at(3, 2))
    assert await gym.billed("ann") == [FEB, MAR]


@virtual_time
async def test_a_record_that_has_no_next_time_is_not_overdue():
    """Release 0.15.0 stored a schedule without a further time."""
    gym = await opened("ann")
    progress = await gym.progress()
    progress.record.head.cursor.next = END_OF_TIME
    await progress.save()

    assert (await gym.progress()).overdue == timedelta()


@virtual_time
async def test_documents_that_are_left_out_are_reported_until_a_listing_finds_none(monkeypatch):
    gym = await opened("ann")
    left_out = 3

    async def partitions(_store, _where):
        return Listing({"ann"}, left_out)

    monkeypatch.setattr(type(gym.store), "partitions", partitions)
    await gym.fire(FEB)
    left_out = 0

    await gym.resume(FEB + 59 * MINUTE)
    assert (gym.reports[-1].problems["left_out"], gym.requests["partitions"]) == (3, 1)

    for minutes in (60, 65, 200):
        await gym.resume(FEB + minutes * MINUTE)
    assert (gym.reports[-1].problems["left_out"], gym.requests["partitions"]) == (0, 2)


@pytest.mark.parametrize("is_a_tenant", [False, True])
@virtual_time
async def test_due_gets_no_step_for_the_partition_of_a_timers_record(is_a_tenant):
    tenants = ["acme", "billing", "billing-services"]

    async def due(_now):
        for tenant in tenants:
            yield Occurrence("fee", FEB, tenant)

    gym = Gym(due=due, partition="step", for_each=None)
    if is_a_tenant:
        await gym.store.commit("billing", [Create("profile", {})])

    assert await gym.fire(FEB) is None

    assert [tenant for tenant, _ in gym.runs] == [tenant for tenant in tenants if is_a_tenant or tenant != "billing"]
    assert gym.requests["find"] == 1


@pytest.mark.parametrize(("options", "step"), [({}, "billing"), ({"partition": lambda _: "billing"}, "north")])
@virtual_time
async def test_due_still_runs_in_the_timers_own_partition(options, step):
    async def due(_now):
        yield Occurrence("billing", FEB, step)

    gym = Gym(due=due, for_each=None, **options)
    await gym.fire(FEB)

    assert await gym.billed() == [FEB]
