"""Timer triggers on the real worker: what a run is handed, what is stored, and what happens after trouble."""

from datetime import timedelta
from pathlib import Path

import pytest
from azure.storage.blob.aio import BlobClient, BlobLeaseClient

from local.host.timers import storage as timer_storage
from tests.support.waiting import eventually

from .timer_stage import HOUR, MOMENT, due, staged_timers

NEVER = "0001-01-01T00:00:00+00:00"


async def test_a_run_is_handed_the_status_from_before_it(storage: str, tmp_path: Path) -> None:
    """`Next` is the very time now due; afterwards the stored status speaks of this run and the next."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        assert first["Next"].minute == first["Next"].second == 0
        assert first["LastUpdated"] <= stage.host.now()
        stage.advance_to(first["Next"])
        (run,) = await stage.sees("hourly", 1)
        assert run["status"] == {"Last": NEVER, "Next": first["Next"].isoformat(), "LastUpdated": NEVER}
        assert (run["past_due"], run["schedule"], run["retries"]) == (False, {"AdjustForDST": True}, 0)
        second = await stage.updated("hourly", first)
        assert second["Next"] == first["Next"] + HOUR
        assert second["Last"] == second["LastUpdated"]
        assert first["Next"] <= second["Last"] < first["Next"] + HOUR


async def test_a_failed_run_is_not_repeated(storage: str, tmp_path: Path) -> None:
    """The status moves on as if nothing had happened, and the next run is the next occurrence."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "raise")
        stage.advance_to(first["Next"])
        await stage.updated("hourly", first)
        stage.advance_to(first["Next"] + HOUR)
        runs = await stage.sees("hourly", 2)
        assert [due(run) for run in runs] == [first["Next"], first["Next"] + HOUR]


async def test_a_retry_is_handed_the_same_status(storage: str, tmp_path: Path) -> None:
    """A retry policy repeats the same occurrence after its pause."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("stubborn")
        stage.order("stubborn", "raise")
        stage.advance_to(first["Next"])
        await stage.sees("stubborn", 1)

        async def retried() -> bool:
            stage.host.advance_clock(timedelta(seconds=30))
            return len(stage.seen("stubborn")) > 1

        await eventually(retried)
        runs = stage.seen("stubborn")
        assert [(run["retries"], run["status"]) for run in runs[:2]] == [(0, runs[0]["status"]), (1, runs[0]["status"])]


async def test_a_lost_instances_occurrence_comes_again_past_due(storage: str, tmp_path: Path) -> None:
    """The status is written after the run: without it the same `Next` is due once more."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "hold")
        stage.advance_to(first["Next"])
        await stage.sees("hourly", 1)
        stage.host.lose_instance()
        before, after = await stage.sees("hourly", 2)
        assert before["pid"] != after["pid"]
        assert due(before) == due(after) == first["Next"]
        assert (before["past_due"], after["past_due"]) == (False, True)


async def test_a_crash_counts_as_a_failed_run_and_is_not_repeated(storage: str, tmp_path: Path) -> None:
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "hold")
        stage.advance_to(first["Next"])
        await stage.sees("hourly", 1)
        stage.host.kill_worker()
        await stage.updated("hourly", first)
        stage.advance_to(first["Next"] + HOUR)
        runs = await stage.sees("hourly", 2)
        assert [due(run) for run in runs] == [first["Next"], first["Next"] + HOUR]


async def test_a_worker_that_exits_with_code_0_is_restarted(storage: str, tmp_path: Path) -> None:
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "exit")
        stage.advance_to(first["Next"])
        await stage.updated("hourly", first)

        stage.advance_to(first["Next"] + HOUR)
        before, after = await stage.sees("hourly", 2)

        assert before["pid"] != after["pid"]


async def test_a_run_that_a_stopping_host_gives_up_is_not_repeated(storage: str, tmp_path: Path) -> None:
    """Microsoft's host ends the worker ten seconds after SIGTERM, and stores the status as after any run."""
    async with staged_timers(storage, tmp_path, stop_grace=MOMENT / 10) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "hold")
        stage.advance_to(first["Next"])
        await stage.sees("hourly", 1)

        await stage.host.stop()

        assert (await stage.first_status("hourly"))["Next"] == first["Next"] + HOUR


async def test_a_long_run_is_followed_at_once_and_not_past_due(storage: str, tmp_path: Path) -> None:
    """Of the occurrences missed meanwhile the first runs, not marked past due, and the others never do."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
        stage.order("hourly", "hold")
        stage.advance_to(first["Next"])
        await stage.sees("hourly", 1)
        stage.advance_to(first["Next"] + 3 * HOUR)
        await stage.release()
        runs = await stage.sees("hourly", 2)
        assert (due(runs[1]), runs[1]["past_due"]) == (first["Next"] + HOUR, False)
        stage.advance_to(first["Next"] + 4 * HOUR)
        runs = await stage.sees("hourly", 3)
        assert due(runs[2]) == first["Next"] + 4 * HOUR


async def test_after_downtime_one_run_is_past_due(storage: str, tmp_path: Path) -> None:
    """The first missed occurrence runs at once, marked; the others are skipped. Without a monitor nothing is missed."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
    async with staged_timers(storage, tmp_path, ahead=4 * HOUR) as stage:
        (run,) = await stage.sees("hourly", 1)
        assert (due(run), run["past_due"]) == (first["Next"], True)
        after = await stage.updated("hourly", first)
        assert after["Next"] > stage.host.now() - MOMENT
        assert stage.seen("forgetful") == []


async def test_a_changed_schedule_runs_nothing(storage: str, tmp_path: Path) -> None:
    """The next occurrence is computed anew; what the new schedule would have missed does not count."""
    async with staged_timers(storage, tmp_path) as stage:
        first = await stage.first_status("hourly")
    async with staged_timers(storage, tmp_path, ahead=4 * HOUR, hourly="0 30 */2 * * *") as stage:
        changed = await stage.updated("hourly", first)
        assert (changed["Last"].isoformat(), changed["Next"].minute) == (NEVER, 30)
        assert changed["Next"] > stage.host.now() - MOMENT
        assert stage.seen("hourly") == []


async def test_runs_on_startup_and_by_hand_see_a_time_to_come(storage: str, tmp_path: Path) -> None:
    """Neither is an occurrence: `Next` lies ahead. A run by hand leaves the stored status alone."""
    async with staged_timers(storage, tmp_path) as stage:
        (started,) = await stage.sees("eager", 1)
        assert due(started) - stage.host.now() > 11 * HOUR
        assert (started["past_due"], started["schedule"]) == (False, {"AdjustForDST": False})
        before = await stage.first_status("hourly")
        assert await stage.run_by_hand("hourly", '{"input": ""}') == 202
        (run,) = await stage.sees("hourly", 1)
        assert due(run) == before["Next"] > stage.host.now()
        assert run["status"]["LastUpdated"] != NEVER  # read from storage, unlike the listener's own first one
        await eventually(lambda: stage.host.in_flight == 0)
        assert await stage.status("hourly") == before


async def test_a_timer_that_is_switched_off_runs_by_hand_only(storage: str, tmp_path: Path) -> None:
    """By its app setting, as in Azure: its time passes by, and nothing is stored; the others go on."""
    async with staged_timers(storage, tmp_path, off="hourly") as stage:
        other = await stage.first_status("stubborn")
        assert await stage.run_by_hand("hourly", '{"input": ""}') == 202
        await stage.sees("hourly", 1)
        stage.advance_to(other["Next"])
        await stage.updated("stubborn", other)
        assert (len(stage.seen("hourly")), await stage.status("hourly")) == (1, None)


async def test_what_cannot_be_run_by_hand_is_told_apart(storage: str, tmp_path: Path) -> None:
    """An unknown function, a body that is none, and a kind of function that this host runs by its trigger only."""
    async with staged_timers(storage, tmp_path) as stage:
        answers = [
            await stage.run_by_hand(function, body)
            for function, body in (("nobody", "{}"), ("hourly", ""), ("hourly", '{"input": 3}'), ("release", "{}"))
        ]
        assert answers == [404, 400, 400, 501]


async def test_without_a_monitor_there_is_no_status(storage: str, tmp_path: Path) -> None:
    """With use_monitor false, and by itself for schedules of less than a minute: nothing stored or handed over."""
    async with staged_timers(storage, tmp_path) as stage:
        hourly = await stage.first_status("hourly")

        async def ran() -> bool:
            stage.advance_to(max(hourly["Next"], stage.host.now() + timedelta(seconds=20)))
            return bool(stage.seen("often") and stage.seen("forgetful"))

        await eventually(ran)
        for function in ("often", "forgetful"):
            assert stage.seen(function)[0]["status"] == {}
            assert await stage.status(function) is None


async def test_one_host_runs_a_timer_and_another_takes_over(storage: str, tmp_path: Path) -> None:
    """The host with the lock runs what is due; when it stops, the other asks for the lock within a minute."""
    async with staged_timers(storage, tmp_path) as first:
        status = await first.first_status("hourly")
        async with staged_timers(storage, tmp_path) as second:
            second.advance_to(status["Next"])  # in vain: it has no lock
            await second.run_by_hand("stubborn", '{"input": ""}')
            await second.sees("stubborn", 1)  # so that what was due there would have run by now
            assert first.seen("hourly") == []
            first.advance_to(status["Next"])
            await first.updated("hourly", status)
            assert [run["pid"] for run in first.seen("hourly")] == [first.host.worker_pid()]
            await first.host.stop()

            async def taken_over() -> bool:
                second.host.advance_clock(timedelta(minutes=1))
                return len(second.seen("hourly")) > 1

            await eventually(taken_over)
            assert due(second.seen("hourly")[1]) == status["Next"] + HOUR


async def test_a_lost_lock_does_not_stop_what_runs(
    storage: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A host whose lease was taken away ends its run, and runs no more until it has the lock again."""
    monkeypatch.setattr(timer_storage, "RENEWAL", 0.02)
    async with staged_timers(storage, tmp_path) as stage:
        status = await stage.first_status("hourly")
        stage.order("hourly", "hold")
        stage.advance_to(status["Next"])
        await stage.sees("hourly", 1)
        blob = stage.container.get_blob_client(f"locks/{stage.folder.name}/Host.Functions.hourly.Listener")
        lease = await _steal(blob)
        await eventually(lambda: "hourly: lost its lock" in caplog.text)
        await stage.release()
        status = await stage.updated("hourly", status)
        stage.advance_to(status["Next"])
        await stage.first_status("stubborn")
        assert len(stage.seen("hourly")) == 1
        await lease.release()

        async def taken_back() -> bool:
            stage.host.advance_clock(timedelta(minutes=1))
            return len(stage.seen("hourly")) > 1

        await eventually(taken_back)
        assert stage.seen("hourly")[1]["past_due"]


async def _steal(blob: BlobClient) -> BlobLeaseClient:
    """Breaks the lease and takes it, before its owner's next renewal or after."""
    await BlobLeaseClient(blob).break_lease(lease_break_period=0)
    return await blob.acquire_lease(lease_duration=60)
