"""Tests the cursor's decisions in the states that a run passes through only briefly."""

from datetime import timedelta

import pytest

from shared.host_rules.schedules import END_OF_TIME
from shared.timers.cursor import Cursor
from shared.timers.timetable import Timetable
from tests.support.gym import at

DAILY = Timetable("0 0 9 * * *")
LATE_IN_UTC, EARLY_IN_TOKYO = Timetable("0 0 23 * * *"), Timetable("0 0 1 * * *", "Asia/Tokyo")
"""A day's time in Tokyo precedes the time of the day before in UTC."""
SECOND = timedelta(seconds=1)


def monthly(day, zone=""):
    return Timetable(f"0 0 2 {day} * *", zone)


def after_one_time(timetable, start):
    cursor = Cursor.starting(timetable, start)
    cursor.begin("zoe", is_complete=True)
    return cursor


def begin_times(cursor, count):
    times = []
    for _ in range(count):
        times.append(cursor.next)
        cursor.begin("zoe", is_complete=True)
    return times


@pytest.mark.parametrize(("partition", "expected"), [("ann", at(3, 1, 2)), ("bob", at(3, 1, 2)), ("cat", None)])
def test_a_time_has_begun_up_to_and_including_the_last_partition_of_its_batch(partition, expected):
    cursor = after_one_time(monthly(1), at(1, 20))

    cursor.begin("bob", is_complete=False)

    assert cursor.begun_after(at(2, 1, 2), partition) == expected


@pytest.mark.parametrize(("due", "expected"), [(at(2, 15, 2), True), (at(3, 15, 2), True), (at(2, 20), False)])
def test_only_the_scheduled_times_have_begun_and_none_between_them(due, expected):
    cursor = Cursor.starting(monthly(15), at(1, 20))

    begin_times(cursor, 2)

    assert cursor.has_begun(due) is expected


def test_a_skipped_time_has_not_begun_although_a_later_one_has():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.skip(at(3, 20))

    begin_times(cursor, 1)

    assert cursor.begun_after(at(2, 15, 2), "ann") == at(4, 15, 2)


@pytest.mark.parametrize(("due", "expected"), [(at(1, 15, 2), True), (at(2, 3), False), (at(2, 15, 2), False)])
def test_no_time_of_the_first_period_is_before_the_start(due, expected):
    assert Cursor.starting(monthly(15), at(1, 20)).is_before_start(due) is expected


def test_a_firing_earlier_in_the_period_takes_the_place_of_its_time():
    cursor = Cursor.starting(monthly(15), at(1, 20))

    cursor.start_at(at(2, 3))

    assert (cursor.since, begin_times(cursor, 2)) == (at(2, 3), [at(2, 3), at(3, 15, 2)])


def test_a_firing_earlier_in_a_later_period_takes_the_place_of_its_time():
    cursor = after_one_time(monthly(15), at(1, 20))

    cursor.start_at(at(3, 3))

    assert begin_times(cursor, 2) == [at(3, 3), at(4, 15, 2)]


@pytest.mark.parametrize("timetable", [monthly(15), Timetable("0 0,30 2 15 * *")], ids=["periods", "no periods"])
def test_a_firing_before_the_start_adds_only_its_own_time(timetable):
    cursor = Cursor.starting(timetable, at(3, 20))

    cursor.start_at(at(1, 15, 2))

    assert begin_times(cursor, 2) == [at(1, 15, 2), at(4, 15, 2)]


@pytest.mark.parametrize(
    ("other", "due"),
    [(at(3, 15, 2), at(1, 15, 2)), (at(6, 3), at(5, 15, 2))],
    ids=["before the start", "early in the first period"],
)
def test_a_firing_before_the_start_does_not_displace_another(other, due):
    cursor = Cursor.starting(monthly(15), at(5, 20))
    cursor.start_at(other)

    cursor.start_at(due)

    assert cursor.next == other


@pytest.mark.parametrize("due", [at(2, 15, 2), at(2, 20), at(3, 20)], ids=["done", "period done", "later"])
def test_a_firing_does_not_repeat_or_pass_a_time(due):
    cursor = after_one_time(monthly(15), at(1, 20))

    cursor.start_at(due)

    assert cursor.next == at(3, 15, 2)


def test_a_firing_does_not_move_a_time_that_has_begun_somewhere():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.begin("bob", is_complete=False)

    cursor.start_at(at(3, 3))

    assert cursor.next == at(3, 15, 2)


def test_a_firing_for_a_skipped_time_does_not_take_the_place_of_the_next():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.skip(at(3, 10))

    cursor.start_at(at(3, 3))

    assert cursor.next == at(3, 15, 2)


def test_a_firing_does_not_take_the_place_of_an_earlier_schedules_time():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.reschedule(monthly(5), at(4, 2))

    cursor.start_at(at(3, 5, 2))

    assert begin_times(cursor, 2) == [at(3, 15, 2), at(4, 5, 2)]


def test_a_move_keeps_a_time_before_the_start_and_adds_none_in_between():
    cursor = Cursor.starting(monthly(15), at(3, 20))
    cursor.start_at(at(1, 15, 2))

    cursor.reschedule(monthly(5), at(3, 21))

    assert begin_times(cursor, 3) == [at(1, 15, 2), at(4, 5, 2), at(5, 5, 2)]


@pytest.mark.parametrize("has_run", [False, True])
def test_another_kind_of_schedule_need_not_wait_for_the_first_time_of_the_old_one(has_run):
    cursor = Cursor.starting(monthly(15), at(1, 15, 2))
    cursor.start_at(at(1, 15, 2))  # The firing that creates the record is for a time before its start.
    times = begin_times(cursor, 1 if has_run else 0)

    cursor.reschedule(DAILY, at(1, 20))

    times += begin_times(cursor, 4 - len(times))
    assert times == [at(1, 15, 2), at(1, 20, 9), at(1, 21, 9), at(1, 22, 9)]


def test_a_move_to_the_east_does_not_wait_for_the_time_that_an_early_firing_has_replaced():
    cursor = Cursor.starting(LATE_IN_UTC, at(2, 3))
    cursor.start_at(at(2, 3, 1))
    cursor.begin("bob", is_complete=False)

    cursor.reschedule(EARLY_IN_TOKYO, at(2, 3, 2))

    assert begin_times(cursor, 2) == [at(2, 3, 1), at(2, 3, 16)]


def test_a_short_month_in_which_two_schedules_have_no_time_is_left_to_a_third():
    cursor = after_one_time(monthly(31), at(1, 20))
    cursor.reschedule(monthly(30), at(2, 2))

    cursor.reschedule(monthly(28), at(2, 5))

    assert cursor.next == at(2, 28, 2)


def test_a_record_that_has_no_next_time_follows_a_real_schedule():
    """Release 0.15.0 stored a schedule without a further time."""
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.timetable = Timetable("0 0 2 31 2 *")
    cursor.next = END_OF_TIME

    cursor.reschedule(monthly(15), at(3, 1))

    assert cursor.next == at(3, 15, 2)


def test_a_month_that_has_run_is_not_repeated_if_the_record_does_not_say_when_it_moved():
    cursor = after_one_time(monthly(1), at(1, 20))
    cursor.reschedule(monthly(31), at(2, 2))
    cursor.moved_from = None  # Version 0.15.0 does not store it.

    cursor.reschedule(monthly(28), at(2, 5))

    assert cursor.next == at(3, 28, 2)


def test_another_kind_of_schedule_finishes_the_time_that_has_begun():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.begin("bob", is_complete=False)

    cursor.reschedule(DAILY, at(3, 15, 3), fired=at(3, 14, 9))

    assert (cursor.after, begin_times(cursor, 2)) == ("bob", [at(3, 15, 2), at(3, 15, 9)])


def test_another_kind_of_schedule_starts_after_the_skipped_times():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.skip(at(3, 20))

    cursor.reschedule(DAILY, at(3, 1))

    assert cursor.next == at(3, 20, 9)


@pytest.mark.parametrize("missed", [[], [at(3, 30, 2)]])
def test_another_kind_of_schedule_drops_the_future_time_that_a_move_has_kept(missed):
    cursor = after_one_time(monthly(30), at(1, 20) if missed else at(3, 20))
    cursor.reschedule(monthly(31), at(4, 2))

    cursor.reschedule(DAILY, at(4, 3))

    expected = [*missed, *(at(4, day, 9) for day in range(3, 31))]
    assert begin_times(cursor, len(expected)) == expected


def test_a_move_after_a_change_of_kind_keeps_the_times_of_all_three_schedules():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.reschedule(DAILY, at(3, 20))

    cursor.reschedule(Timetable("0 0 5 * * *"), at(3, 21, 12))

    assert begin_times(cursor, 4) == [at(3, 15, 2), at(3, 20, 9), at(3, 21, 5), at(3, 22, 5)]


@pytest.mark.parametrize("has_begun", [False, True])
def test_a_move_after_a_change_of_kind_adds_no_day_before_the_first_daily_time(has_begun):
    cursor = after_one_time(monthly(15), at(1, 20))
    if has_begun:
        cursor.begin("bob", is_complete=False)
    cursor.reschedule(DAILY, at(4, 20, 10))

    cursor.reschedule(LATE_IN_UTC, at(4, 20, 11))

    assert begin_times(cursor, 3) == [at(3, 15, 2), at(4, 15, 2), at(4, 21, 23)]


def test_a_move_after_two_changes_of_kind_forgets_the_periods_of_the_first():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.reschedule(monthly(20), at(2, 16))
    cursor.reschedule(DAILY, at(2, 17))

    cursor.reschedule(Timetable("0 0 5 * * *"), at(2, 17))

    assert cursor.next == at(2, 17, 5)


def test_a_new_timer_starts_afresh_with_the_time_that_the_host_names():
    cursor = Cursor.starting(monthly(15), at(1, 20))

    cursor.reschedule(DAILY, at(1, 21, 10), fired=at(1, 21, 9))

    assert (cursor.since, cursor.next) == (at(1, 21, 9), at(1, 21, 9))


def test_a_new_timer_whose_first_time_is_missed_keeps_that_period():
    cursor = Cursor.starting(monthly(15), at(1, 20))

    cursor.reschedule(monthly(5), at(2, 20))

    assert begin_times(cursor, 2) == [at(2, 5, 2), at(3, 5, 2)]


def test_a_time_that_would_precede_the_latest_follows_it_although_the_host_names_it():
    cursor = after_one_time(LATE_IN_UTC, at(2, 3))
    cursor.reschedule(EARLY_IN_TOKYO, at(2, 3, 23, 30))

    cursor.start_at(at(2, 3, 16))

    assert begin_times(cursor, 2) == [at(2, 3, 23) + SECOND, at(2, 4, 16)]


@pytest.mark.parametrize(
    ("now", "zone", "expected"),
    [(at(3, 1, 2), "America/Los_Angeles", at(2, 28, 10)), (at(2, 28, 20), "Asia/Tokyo", at(2, 27, 17))],
)
def test_a_short_month_runs_if_it_is_the_present_one_in_either_zone(now, zone, expected):
    cursor = after_one_time(monthly(31), at(1, 20))

    cursor.reschedule(monthly(28, zone), now)

    assert cursor.next == expected


def test_a_month_that_was_not_skipped_keeps_its_time_if_the_new_one_is_among_the_skipped():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.skip(at(3, 10))

    cursor.reschedule(monthly(5), at(3, 2))

    assert begin_times(cursor, 2) == [at(3, 15, 2), at(4, 5, 2)]


def test_a_partitions_skip_does_not_take_a_month_whose_time_moves_into_it():
    cursor = after_one_time(monthly(15), at(1, 20))
    cursor.reschedule(monthly(5), at(2, 20))

    assert at(3, 5, 2) <= cursor.moved_skip(at(4, 10), monthly(15)) < at(4, 5, 2)


@pytest.mark.parametrize(("new", "expected"), [(monthly(25), at(3, 25, 2)), (DAILY, at(3, 15, 2))])
def test_a_partitions_skip_in_a_new_timer_follows_a_move_but_no_change_of_kind(new, expected):
    cursor = Cursor.starting(monthly(15), at(1, 20))

    cursor.reschedule(new, at(2, 20))

    assert cursor.moved_skip(at(3, 15, 2), monthly(15)) == expected


def test_a_partitions_skip_of_the_latest_time_takes_no_later_one_in_two_moves():
    cursor = after_one_time(LATE_IN_UTC, at(2, 3))
    cursor.reschedule(EARLY_IN_TOKYO, at(2, 3, 22))
    cursor.reschedule(LATE_IN_UTC, at(2, 3, 22))

    assert cursor.moved_skip(at(2, 3, 23), EARLY_IN_TOKYO) < cursor.next
