"""A skip reports each time that it gives up, and every other time still runs."""

from datetime import UTC, datetime, timedelta
from itertools import permutations

import pytest

from shared.idempotency import Refused
from shared.timers.changes import Behind, retry, skip, skip_steps, times_behind
from shared.timers.record import Lease, State, Step
from shared.timers.timetable import Timetable
from tests.support.effect_bench import virtual_time
from tests.support.gym import Gym, at, failing, opened

FEB, MAR, APR, MAY, JUN = (at(month, 1, 2) for month in range(2, 7))


async def gym_behind(*members, **options):
    """Return a gym in April, in which these members' steps have failed since February, and would succeed now."""
    gym = Gym(**options)
    await gym.join("ann", "bob", "cy")
    await gym.resume()

    gym.before_charge = failing(KeyError, *members)
    for due in (FEB, MAR, APR):
        await gym.fire(due)
    gym.before_charge = failing(KeyError)
    return gym


@pytest.mark.parametrize(
    ("until", "behind", "billed"),
    [
        (FEB, [], [MAR, APR, MAY]),
        (MAR, [Behind("bob", MAR, MAR, 1)], [APR, MAY]),
        (at(4, 15), [Behind("bob", MAR, APR, 2)], [MAY]),
        (MAY, [Behind("bob", MAR, APR, 2)], []),
    ],
)
@virtual_time
async def test_a_skip_reports_the_times_behind_a_step(until, behind, billed):
    gym = await gym_behind("ann", "bob")

    change = await gym.operate("skip", until, "bob")
    await gym.fire(MAY)

    assert [(step.partition, step.due) for step in change.steps] == [("bob", FEB)]
    assert (change.behind, change.first) == (behind, MAY if until == MAY else None)
    assert await gym.billed("bob") == billed
    assert await gym.billed("ann") == [FEB, MAR, APR, MAY]


@virtual_time
async def test_a_skip_before_a_step_changes_nothing():
    gym = await gym_behind("bob")
    etag = (await gym.progress()).etag

    assert not await gym.operate("skip", at(1, 31), "bob")
    assert not await gym.operate("skip_steps", at(3, 15))
    assert not await gym.operate("skip_steps", MAR, "ann")
    assert not await gym.operate("skip_steps", MAY)
    assert (await gym.progress()).etag == etag


@virtual_time
async def test_an_earlier_skip_does_not_shorten_a_later_one():
    gym = await gym_behind()
    await gym.operate("skip", JUN, "bob")
    progress = await gym.progress()
    progress.record.add(_rejected("bob", FEB))

    assert skip(progress, FEB, "bob")
    assert not skip(progress, JUN, "bob")
    assert skip(progress, MAY, "cy")
    assert progress.skipped == {"bob": JUN, "cy": MAY}


@virtual_time
async def test_a_time_that_has_not_reached_a_partition_is_not_behind_its_step():
    gym = await gym_behind("ann", "cy")
    progress = await gym.progress()
    progress.record.head.cursor.begin("ann", is_complete=False)

    behind = list(times_behind(progress, progress.steps(), MAY, catch_up=True))

    assert behind == [Behind("ann", MAR, MAY, 3), Behind("cy", MAR, APR, 2)]
    assert skip(progress, MAY, "ann").first is None
    assert skip(progress, MAY, "cy").first == MAY


@pytest.mark.parametrize("has_begun", [False, True])
@virtual_time
async def test_a_partitions_skip_names_the_time_that_a_moved_schedule_still_owes(has_begun):
    gym = Gym()
    await gym.join("ann", "bob")
    await gym.resume()
    progress = await gym.progress()
    cursor = progress.record.head.cursor

    if has_begun:
        cursor.begin("ann", is_complete=False)
    else:
        skip(progress, FEB, "ann")
    cursor.reschedule(Timetable("0 0 2 15 * *"), at(5, 10))

    assert skip(progress, APR, "ann").first == MAR


@virtual_time
async def test_each_partition_has_its_own_times_behind():
    gym = await gym_behind("ann", "bob")
    await gym.operate("skip_steps", FEB, "bob")

    change = await gym.operate("skip", APR)

    assert change.behind == [Behind("ann", MAR, APR, 2), Behind("bob", APR, APR, 1)]


@virtual_time
async def test_nothing_waits_behind_a_rejected_step():
    gym = Gym()
    await gym.join("ann")
    gym.before_charge = failing(Refused, "ann", times=[FEB])
    for due in (FEB, MAR):
        await gym.fire(due)

    assert (await gym.operate("skip", MAR)).behind == []


@virtual_time
async def test_a_time_behind_a_step_is_reported_once_although_its_partition_has_a_rejected_step_too():
    progress = await (await gym_behind("bob")).progress()
    progress.record.add(_rejected("bob", at(1, 1, 2)))

    assert skip_steps(progress, MAR).behind == [Behind("bob", MAR, MAR, 1)]


@virtual_time
async def test_without_catch_up_a_timers_first_time_can_be_skipped():
    progress = await (await opened(catch_up=False)).progress()

    assert skip(progress, FEB, catch_up=False).first == FEB
    assert progress.next == MAR


@pytest.mark.parametrize(("until", "behind", "left"), [(MAR, [], [APR]), (APR, [Behind("bob", APR, APR, 1)], [])])
@virtual_time
async def test_without_catch_up_only_the_latest_time_waits(until, behind, left):
    gym = await gym_behind("bob", catch_up=False)
    progress = await gym.progress()

    assert skip(progress, until, catch_up=False).behind == behind
    assert [step.due for step in progress.steps()] == left

    progress = await gym.progress()
    skip(progress, FEB, catch_up=False)
    assert [step.due for step in progress.steps()] == [APR]


@virtual_time
async def test_skipping_one_time_lets_the_times_behind_it_run():
    gym = await gym_behind("ann", "bob")

    await gym.operate("skip_steps", FEB, "bob")
    await gym.fire(MAY)

    assert await gym.billed("bob") == [MAR, APR, MAY]
    assert await gym.billed("ann") == [FEB, MAR, APR, MAY]


@pytest.mark.parametrize("skipped", [times for count in (1, 2, 3) for times in permutations([FEB, MAR, APR], count)])
@virtual_time
async def test_single_times_are_skipped_in_any_order_and_all_others_run(skipped):
    gym = await gym_behind("ann", "bob")

    for due in skipped:
        change = await gym.operate("skip_steps", due, "bob")
        assert change
        assert [*(step.due for step in change.steps), *(behind.first for behind in change.behind)] == [due]
        assert not await gym.operate("skip_steps", due, "bob")
    await gym.fire(MAY)

    assert await gym.billed("bob") == [due for due in (FEB, MAR, APR, MAY) if due not in skipped]
    assert await gym.billed("ann") == [FEB, MAR, APR, MAY]


@pytest.mark.parametrize("failure", [KeyError, Refused])
@virtual_time
async def test_a_skipped_time_stays_skipped_while_the_steps_before_it_fail(failure):
    gym = await gym_behind("bob")
    await gym.operate("skip_steps", APR)
    gym.before_charge = failing(failure, "bob", times=[MAR])
    await gym.fire(MAY)

    gym.before_charge = failing(KeyError)
    await gym.operate("retry")
    await gym.fire(JUN)

    assert sorted(await gym.billed("bob")) == [FEB, MAR, MAY, JUN]


@virtual_time
async def test_a_time_is_skipped_behind_a_step_that_is_running():
    gym = await gym_behind("bob")

    async def skip_meanwhile(occurrence):
        if occurrence.due == FEB:
            assert not (await gym.operate("skip_steps", MAR)).is_running

    gym.before_charge = skip_meanwhile
    await gym.resume(at(4, 2))

    assert await gym.billed("bob") == [FEB, APR]


@virtual_time
async def test_an_older_copy_of_a_step_does_not_undo_a_skip():
    progress = await (await gym_behind("bob")).progress()
    [before] = progress.steps()
    skip_steps(progress, MAR)

    progress.record.replace(before, before.but(tries=0))

    assert list(times_behind(progress, progress.steps(), APR, catch_up=True)) == [Behind("bob", APR, APR, 1)]


@virtual_time
async def test_a_repeated_firing_does_not_run_a_time_that_was_skipped_behind_a_step():
    gym = Gym(for_each=None)
    gym.before_charge = failing(KeyError, "")
    for due in (FEB, MAR):
        await gym.fire(due)
    gym.before_charge = failing(KeyError)

    await gym.operate("skip_steps", MAR)
    await gym.resume(at(3, 2))
    await gym.fire(MAR)

    assert await gym.billed() == [FEB]


@virtual_time
async def test_a_repeated_firing_does_not_run_a_skipped_step():
    gym = Gym(for_each=None)
    gym.before_charge = failing(KeyError, "")
    await gym.fire(FEB)
    gym.before_charge = failing(KeyError)

    await gym.operate("skip_steps", FEB)
    await gym.fire(FEB)

    assert await gym.billed() == []


@virtual_time
async def test_skipping_a_time_leaves_the_partitions_that_it_has_not_reached():
    gym = await gym_behind()
    progress = await gym.progress()
    progress.record.head.cursor.begin("ann", is_complete=False)
    progress.record.add(_rejected("ann", MAY))
    await progress.save()

    await gym.operate("skip_steps", MAY)
    await gym.resume(MAY)

    assert (MAY in await gym.billed("ann"), MAY in await gym.billed("bob")) == (False, True)


@virtual_time
async def test_a_retry_leaves_a_running_step_to_its_run():
    gym = await gym_behind("bob")
    seen = []

    async def retry_meanwhile(occurrence):
        if occurrence.due == FEB:
            change = await gym.operate("retry")
            progress = await gym.progress()
            seen.extend((step.state, progress.is_step_running(step)) for step in change.steps)

    gym.before_charge = retry_meanwhile
    await gym.resume(at(4, 2))

    assert seen == [(State.FAILING, True)]
    assert await gym.billed("bob") == [FEB, MAR, APR]


@virtual_time
async def test_a_skip_in_all_partitions_moves_the_timer_on():
    gym = await gym_behind("bob")

    assert (await gym.operate("skip", MAY)).first == MAY
    await gym.fire(JUN)

    assert await gym.billed("bob") == [JUN]
    assert (await gym.operate("skip", datetime.max.replace(tzinfo=UTC))).first == at(7, 1, 2)


@pytest.mark.parametrize("skipping", [skip, skip_steps])
@virtual_time
async def test_a_skip_says_whether_a_step_is_running(skipping):
    gym = await gym_behind("bob")
    seen = [skipping(await gym.progress(), FEB).is_running]

    async def look(occurrence):
        if occurrence.due == FEB:
            seen.append(skipping(await gym.progress(), FEB).is_running)

    gym.before_charge = look
    await gym.resume(at(4, 2))

    assert seen == [False, True]


@virtual_time
async def test_the_lease_of_release_0_15_vouches_for_no_step_that_waits_for_its_retry():
    progress = await (await gym_behind("bob")).progress()
    progress.record.head.lease = Lease(id="run", started=APR, until=MAY)

    assert not skip(progress, FEB).is_running


@pytest.mark.parametrize("lease_ends", [MAR, JUN])
@virtual_time
async def test_a_skip_dismisses_an_earlier_crash_of_due_and_keeps_a_live_lease(lease_ends):
    progress = await (await gym_behind()).progress()
    head = progress.record.head
    head.cursor = None
    head.crashed_at = FEB
    head.lease = Lease(id="run", started=FEB, until=lease_ends)

    assert not skip(progress, at(1, 31))
    assert not skip(progress, FEB, "bob")
    assert skip(progress, FEB).released
    assert (progress.crashed_at, progress.is_running) == (None, lease_ends == JUN)


@virtual_time
async def test_a_retry_in_one_partition_does_not_release_a_held_record():
    progress = await (await gym_behind("bob")).progress()
    progress.record.head.account = "original.documents.azure.com"

    assert not retry(progress, "bob").released
    assert retry(progress).released


@virtual_time
async def test_a_retry_changes_no_step_that_only_waits_for_its_turn():
    progress = await (await gym_behind("bob")).progress()
    skip_steps(progress, FEB)

    assert [step.state for step in progress.steps()] == [State.WAITING]
    assert not retry(progress)


@virtual_time
async def test_a_step_that_was_never_tried_is_not_held_for_its_age():
    gym = await gym_behind("bob", retention=timedelta(days=70))
    await gym.operate("skip_steps", FEB)

    await gym.resume(at(6, 20))

    assert await gym.billed("bob") == [MAR, APR, MAY, JUN]


async def gym_since_april(before_charge):
    """Return a gym whose timer started in April, and has run its time in May."""
    gym = Gym()
    await gym.join("ann", "bob")
    gym.before_charge = before_charge
    await gym.resume(at(4, 10))
    await gym.fire(MAY)
    return gym


@virtual_time
async def test_a_firing_for_a_time_before_the_start_leaves_out_a_partition_that_has_skipped_it():
    gym = await gym_since_april(failing(KeyError))
    await gym.operate("skip", JUN, "bob")

    await gym.fire(MAR, past_due=True)

    assert (await gym.billed("ann"), await gym.billed("bob")) == ([MAY, MAR], [MAY])


@pytest.mark.parametrize(("error", "due"), [(KeyError, MAY), (Refused, FEB)], ids=["later", "rejected"])
@virtual_time
async def test_a_firing_for_a_time_before_the_start_waits_for_no_step_that_does_not_hold_it_up(error, due):
    gym = await gym_since_april(failing(error, "bob", times=[due]))

    for named in (FEB, MAR):
        await gym.fire(named, past_due=True)

    assert MAR in await gym.billed("bob")


@virtual_time
async def test_a_failing_time_before_the_start_holds_up_no_later_one():
    gym = await gym_since_april(failing(KeyError, "bob", times=[MAR]))
    await gym.fire(MAR, past_due=True)

    await gym.fire(JUN)

    assert await gym.billed("bob") == [MAY, JUN]


@virtual_time
async def test_a_repeated_firing_does_not_run_a_rejected_step():
    gym = Gym(for_each=None)
    gym.before_charge = failing(Refused, "")
    await gym.fire(FEB)
    gym.before_charge = failing(Refused)

    await gym.fire(FEB, past_due=True)

    assert (await gym.billed(), await gym.problems()) == ([], [("", FEB, State.REJECTED)])


@virtual_time
async def test_a_repeated_firing_does_not_overtake_an_unfinished_step():
    gym = Gym(for_each=None)
    gym.before_charge = failing(KeyError, "", times=[FEB])

    for due in (FEB, MAR, MAR):
        await gym.fire(due)

    assert await gym.billed() == []


@virtual_time
async def test_a_repeated_firing_does_not_run_a_time_whose_marker_has_expired():
    gym = Gym(for_each=None, retention=timedelta(days=40))
    await gym.fire(FEB)

    await gym.fire(FEB, past_due=True, now=at(3, 20))

    assert await gym.billed() == [FEB, MAR]


@virtual_time
async def test_without_catch_up_a_newer_time_replaces_a_rejected_step():
    gym = Gym(catch_up=False)
    await gym.join("ann")
    gym.before_charge = failing(Refused, "ann", times=[FEB])

    await gym.fire(FEB)
    assert await gym.problems() == [("ann", FEB, State.REJECTED)]

    await gym.fire(MAR)
    assert await gym.problems() == []


@virtual_time
async def test_without_catch_up_a_newer_time_does_not_replace_a_rejected_step_that_has_since_made_a_call():
    gym = await opened("ann", catch_up=False)
    gym.before_charge = failing(Refused, "ann")
    await gym.fire(FEB)

    gym.before_charge = failing(Refused)
    gym.after_charge = failing(KeyError, "ann", times=[FEB])
    await gym.operate("retry")
    await gym.resume()

    await gym.fire(MAR)

    assert await gym.problems() == [("ann", FEB, State.FAILING)]


@virtual_time
async def test_a_retry_on_request_runs_after_the_new_times():
    gym = await opened("ann")
    gym.before_charge = failing(Refused, "ann")
    await gym.fire(FEB)
    gym.before_charge = failing(Refused)

    await gym.operate("retry")
    await gym.fire(MAR)

    assert await gym.billed("ann") == [MAR, FEB]


@virtual_time
async def test_the_times_that_a_skip_releases_during_a_run_follow_the_new_times():
    gym = await gym_behind("bob", retention=timedelta(days=200))

    async def skip_meanwhile(occurrence):
        if (occurrence.step, occurrence.due) == ("ann", MAY):
            await gym.operate("skip_steps", FEB)

    gym.before_charge = skip_meanwhile
    await gym.fire(MAY, past_due=True, now=JUN)

    assert gym.runs[-5:] == [("cy", JUN), ("bob", MAR), ("bob", APR), ("bob", MAY), ("bob", JUN)]


@virtual_time
async def test_a_retry_of_one_time_makes_only_its_steps_ready():
    progress = await (await gym_behind("bob")).progress()
    for due in (FEB, MAR):
        progress.record.add(_rejected("ann", due))
    progress.record.head.account = "original.documents.azure.com"

    assert not retry(progress, due=FEB).released

    retried, rejected = progress.steps("ann")
    assert (retried.state, retried.began, rejected.state) == (State.WAITING, progress.now, State.REJECTED)
    assert [step.retry_at for step in progress.steps("bob")] == [progress.now]


def _rejected(partition, due):
    return Step(partition=partition, due=due, state=State.REJECTED, began=due, retry_at=due, holds_up=False)
