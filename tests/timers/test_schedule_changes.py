"""Tests a timer whose schedule moves, and one whose clocks change for daylight saving time."""

from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest

from shared.app import Every
from shared.idempotency import Refused
from shared.timers.timetable import END_OF_TIME, Timetable
from tests.support.effect_bench import virtual_time
from tests.support.gym import Gym, at, failing

PLAIN = {"for_each": None, "effects": []}
BERLIN = "Europe/Berlin"


async def running(schedule, until, **settings):
    gym = Gym(schedule, **PLAIN)
    gym.settings |= settings
    await gym.resume()
    await gym.resume(until)
    return gym


@pytest.mark.parametrize(
    ("old", "changed_at", "new", "until", "expected"),
    [
        ("0 0 2 1 * *", at(2, 10), "0 0 2 15 * *", at(3, 20), [at(2, 1, 2), at(3, 15, 2)]),
        ("0 0 2 15 * *", at(3, 10), "0 0 2 1 * *", at(4, 2), [at(2, 15, 2), at(3, 1, 2), at(4, 1, 2)]),
        ("0 0 7 * * *", at(2, 2, 6, 30), "0 0 6 * * *", at(2, 3, 8), [at(2, 1, 7), at(2, 2, 6), at(2, 3, 6)]),
        ("0 0 6 * * *", at(2, 1, 6, 30), "0 0 7 * * *", at(2, 2, 8), [at(2, 1, 6), at(2, 2, 7)]),
        ("0 0 0 * * Mon", at(2, 3), "0 0 0 * * Fri", at(2, 14), [at(2, 2), at(2, 13)]),
        ("0 0 2 1 * *", at(2, 27), "0 0 9 * * *", at(3, 1), [at(2, 1, 2), at(2, 27, 9), at(2, 28, 9)]),
        ("0 0 2 31 * *", at(4, 5), "0 0 2 28 * *", at(5, 29), [at(3, 31, 2), at(4, 28, 2), at(5, 28, 2)]),
        ("0 0 2 31 * *", at(4, 5), "0 0 2 1 * *", at(5, 2), [at(3, 31, 2), at(4, 1, 2), at(5, 1, 2)]),
        ("0 0 2 30 * *", at(4, 5), "0 0 2 31 * *", at(7, 5), [at(3, 30, 2), at(4, 30, 2), at(5, 31, 2)]),
        ("0 0 2 1-7 3-6 Fri", at(4, 6), "0 0 2 1-7 3-6 Mon", at(5, 5), [at(3, 6, 2), at(4, 3, 2), at(5, 4, 2)]),
        (
            "0 0 6,18 * * *",
            at(2, 1, 6, 10),
            "0 30 6,18 * * *",
            at(2, 2),
            [at(1, 31, 18), at(2, 1, 6), at(2, 1, 18, 30)],
        ),
        ("0 0 2 15 * *", at(2, 10), "0 0 2 5 * *", at(3, 6), [at(3, 5, 2)]),
        ("0 0 2 1-7 * *", at(2, 1, 12), "0 0 3 1-7 * *", at(2, 3, 12), [at(2, 1, 2), at(2, 2, 3), at(2, 3, 3)]),
        (
            "0 10,40 2 * * *",
            at(2, 1, 2, 15),
            "0 20,50 2 * * *",
            at(2, 1, 3),
            [at(2, 1, 2, minute) for minute in (10, 20, 50)],
        ),
    ],
    ids=[
        "later in the month",
        "earlier in the month",
        "earlier hour",
        "later hour",
        "another weekday",
        "now daily",
        "off the 31st",
        "off the 31st to a past day",
        "onto the 31st",
        "another first weekday",
        "later in the hour",
        "before the first time",
        "each day of the first week",
        "twice an hour",
    ],
)
@virtual_time
async def test_a_moved_schedule_runs_once_in_each_period(old, changed_at, new, until, expected):
    gym = await running(old, changed_at)

    gym.deploy(new, **PLAIN)
    await gym.resume()
    await gym.resume(until)

    assert await gym.billed() == expected


@virtual_time
async def test_another_kind_of_schedule_starts_after_the_missed_times_of_the_old_one():
    gym = await running("0 0 2 1 * *", at(2, 2))
    await gym.wait_until(at(4, 10))

    gym.deploy("0 0 9 * * *", **PLAIN)
    await gym.fire(at(4, 10, 9))

    assert await gym.billed() == [at(2, 1, 2), at(3, 1, 2), at(4, 1, 2), at(4, 10, 9)]


@virtual_time
async def test_a_timer_that_a_firing_has_started_runs_every_time_of_another_kind_of_schedule():
    gym = Gym("0 0 2 1 * *", **PLAIN)
    await gym.fire(at(2, 1, 2))

    gym.deploy("0 0 9 * * *", **PLAIN)
    await gym.resume(at(2, 26))
    await gym.resume(at(3, 2))

    assert await gym.billed() == [at(2, 1, 2), at(2, 26, 9), at(2, 27, 9), at(2, 28, 9), at(3, 1, 9)]


@virtual_time
async def test_a_move_onto_the_31st_keeps_the_short_months_of_an_outage():
    gym = await running("0 0 2 28 * *", at(3, 29))

    gym.deploy("0 0 2 31 * *", **PLAIN)
    await gym.fire(at(3, 31, 2), past_due=True, now=at(7, 5))

    assert await gym.billed() == [at(month, 28, 2) for month in (2, 3, 4, 5, 6)]


@virtual_time
async def test_a_move_during_an_outage_without_catch_up_runs_only_the_latest_period():
    gym = Gym("0 0 2 15 * *", catch_up=False)
    await gym.join("ann")
    await gym.fire(at(2, 15, 2))

    gym.deploy("0 0 2 25 * *", catch_up=False)
    await gym.resume(at(5, 20))
    await gym.resume(at(5, 26))

    assert await gym.billed("ann") == [at(2, 15, 2), at(4, 15, 2), at(5, 25, 2)]


@pytest.mark.parametrize("changed_at", [at(3, 20), at(4, 5)])
@pytest.mark.parametrize("partition", [None, "ann"])
@virtual_time
async def test_a_skipped_month_stays_skipped_through_two_moves(partition, changed_at):
    gym = Gym("0 0 2 15 * *")
    await gym.join("ann")
    await gym.fire(at(3, 15, 2))
    await gym.operate("skip", at(4, 15, 2), partition)

    for schedule in ("0 0 2 31 * *", "0 0 2 25 * *"):
        gym.deploy(schedule)
        await gym.resume(changed_at)
    await gym.resume(at(5, 26))

    assert await gym.billed("ann") == [at(3, 15, 2), at(5, 25, 2)]


@virtual_time
async def test_a_rejected_step_keeps_its_zone_through_many_moves():
    async def refuse(occurrence):
        local_times.append(occurrence.local.isoformat())
        if len(local_times) == 1:
            raise Refused("No card.")

    local_times = []
    gym = await running("0 0 2 * * *", at(1, 31, 13), TZ="Asia/Tokyo")
    gym.before_charge = refuse
    await gym.resume(at(1, 31, 18))

    for day in range(1, 14):
        gym.settings["TZ"] = ("UTC", BERLIN)[day % 2]
        await gym.resume(at(2, day, 12))
    await gym.operate("retry")
    await gym.resume()

    assert local_times[0] == local_times[-1] == "2026-02-01T02:00:00+09:00"


@virtual_time
async def test_a_time_that_both_schedules_have_gets_the_new_zone():
    async def note(occurrence):
        hours.append(occurrence.local.hour)

    hours = []
    gym = await running("0 0 2 * * *", at(2, 1, 3))
    gym.before_charge = note

    gym.settings["TZ"] = "Asia/Tokyo"
    gym.deploy("0 0 11 * * *", **PLAIN)
    await gym.resume(at(2, 2, 3))

    assert hours == [11]


@virtual_time
async def test_office_hours_in_a_new_zone_start_at_the_change():
    gym = await running("0 0 9,10 * * *", at(2, 1, 18))

    gym.settings["TZ"] = "Asia/Tokyo"
    await gym.resume()
    await gym.resume(at(2, 2, 12))

    assert await gym.billed() == [at(2, 1, 9), at(2, 1, 10), at(2, 2, 0), at(2, 2, 1)]


@pytest.mark.parametrize(
    ("schedule", "zone", "expected"),
    [("0 0 * * * *", "Asia/Tokyo", True), ("0 0 * * * *", "Asia/Kolkata", False), ("0 0 9,10 * * *", BERLIN, False)],
    ids=["the same hours", "half an hour apart", "other office hours"],
)
def test_a_new_zone_is_a_move_within_the_hour_only_if_it_has_the_same_hours(schedule, zone, expected):
    assert Timetable(schedule).shares_periods_with(Timetable(schedule, zone), at(2, 1, 9)) is expected


def test_a_time_stays_in_its_day_when_the_clocks_skip_the_hour_before_midnight():
    nuuk = ZoneInfo("America/Nuuk")
    timetable = Timetable("0 30 23 * * *", nuuk.key)

    first = timetable.after(at(3, 28, 12))

    assert [time.astimezone(nuuk).day for time in (first, timetable.following(first))] == [28, 29]


@virtual_time
async def test_a_partition_that_is_behind_gets_the_same_times_as_the_others():
    gym = Gym()
    await gym.join("ann", "bob")
    gym.before_charge = failing(KeyError, "ann")
    await gym.fire(at(2, 1, 2))

    for schedule, month in [("0 0 2 15 * *", 3), ("0 0 0 * * Mon", 4), ("0 0 5 3 * *", 6)]:
        gym.deploy(schedule)
        await gym.resume()
        await gym.resume(at(month, 20))
    gym.before_charge = failing(KeyError)
    await gym.resume(at(6, 21))

    assert len(await gym.billed("bob")) == 9
    assert await gym.billed("ann") == await gym.billed("bob")


@pytest.mark.parametrize("setting", ["WEBSITE_TIME_ZONE", "TZ"])
@virtual_time
async def test_a_daily_time_in_the_hour_of_a_clock_change_runs_once_a_day(setting):
    gym = await running("0 30 2 * * *", at(11, 1), **{setting: BERLIN})

    times = await gym.billed()

    assert [time.date() for time in times] == [(at(2, 1) + timedelta(days)).date() for days in range(273)]
    assert {at(3, 28, 1, 30), at(3, 29, 1, 30), at(3, 30, 0, 30), at(10, 25, 0, 30), at(10, 26, 1, 30)} <= {*times}


@pytest.mark.parametrize("start", [at(3, 28, 20, 15), at(10, 24, 20, 15)])
def test_an_hourly_schedule_has_every_hour_of_a_clock_change(start):
    timetable = Timetable("0 15 * * * *", BERLIN)
    times = [start + timedelta(hours=hours) for hours in range(10)]

    assert list(map(timetable.following, times[:-1])) == times[1:]


@virtual_time
async def test_setting_a_time_zone_bills_each_month_once():
    gym = await running("0 0 2 1 * *", at(2, 10))

    gym.settings["WEBSITE_TIME_ZONE"] = "Asia/Tokyo"
    await gym.fire(at(2, 28, 17))
    await gym.resume(at(4, 2))

    assert await gym.billed() == [at(2, 1, 2), at(2, 28, 17), at(3, 31, 17)]


@virtual_time
async def test_a_host_that_ignores_the_time_zone_causes_no_early_or_second_run():
    gym = await running("0 0 2 1 * *", at(1, 31, 13), WEBSITE_TIME_ZONE="America/New_York")

    for month in (2, 3):
        await gym.fire(at(month, 1, 2))
        assert at(month, 1, 7) not in await gym.billed()
        await gym.resume(at(month, 2))

    assert await gym.billed() == [at(2, 1, 7), at(3, 1, 7)]


@pytest.mark.parametrize(
    "arguments",
    [
        (timedelta(),),
        (timedelta(days=-1),),
        (timedelta.max,),
        (3600,),
        (timedelta(days=1), timedelta.min),
        (timedelta(days=1), 3600),
    ],
)
def test_an_absurd_interval_is_refused(arguments):
    with pytest.raises(ValueError, match="ten years"):
        Every(*arguments)


def test_a_schedule_that_never_fires_has_no_time_in_a_zone():
    assert Timetable("0 0 0 30 2 *", BERLIN).after(at(1, 31)) == END_OF_TIME
