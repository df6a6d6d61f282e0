"""NCRONTAB expressions, time spans, and what a starting host makes of a stored status."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from local.host.app_settings import AppSettings
from local.host.errors import HostError
from local.host.host_id import host_id
from local.host.timers.schedule import parse_schedule
from local.host.timers.status import NEVER, Beginning, ScheduleStatus, beginning, timer_info
from local.host.timespan import timespan

# A Tuesday.
NOW = datetime(2026, 12, 1, 10, 20, 30, 500_000, tzinfo=UTC)
HOUR = timedelta(hours=1)
HOURLY = parse_schedule("0 0 * * * *")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0 */5 * * * *", "2026-12-01 10:25:00"),
        ("*/15 * * * * *", "2026-12-01 10:20:45"),
        ("30 20 10 * * *", "2026-12-02 10:20:30"),  # never the moment itself
        ("31 20 10 * * *", "2026-12-01 10:20:31"),
        ("0 0 9-17 * * 1-5", "2026-12-01 11:00:00"),
        ("0 30 9 * * Mon", "2026-12-07 09:30:00"),
        ("0 30 9 * JAN mon", "2027-01-04 09:30:00"),
        ("0 0 0 1 J *", "2027-01-01 00:00:00"),  # the first month that begins so
        ("0 5,10,40-42 * * * *", "2026-12-01 10:40:00"),
        ("0 40/7 * * * *", "2026-12-01 10:40:00"),
        ("0 42-40 * * * *", "2026-12-01 10:40:00"),
        ("0 0-30/10 * * * *", "2026-12-01 10:30:00"),
        ("0 */0 * * * *", "2026-12-01 10:21:00"),
        ("0 0 0 31 * *", "2026-12-31 00:00:00"),
        ("0 0 0 29 2 *", "2028-02-29 00:00:00"),
        ("0 0 0 29 2 thu", "2052-02-29 00:00:00"),
        ("0 0 0 13 * 5", "2027-08-13 00:00:00"),  # day and day of the week, not either
        ("0 10 * * *", "2026-12-02 10:00:00"),  # five fields: second 0
        ("59 59 23 31 12 *", "2026-12-31 23:59:59"),
        ("01:00:00", "2026-12-01 11:20:30.500000"),
        ("00:05", "2026-12-01 10:25:30.500000"),
        ("2.00:00:00", "2026-12-03 10:20:30.500000"),
        ("24:00:00", "2026-12-25 10:20:30.500000"),
        ("3", "2026-12-04 10:20:30.500000"),
    ],
)
def test_what_comes_next(text: str, expected: str) -> None:
    """The first moment of the schedule after now."""
    assert str(parse_schedule(text).after(NOW)).removesuffix("+00:00") == expected


@pytest.mark.parametrize(
    "text",
    [
        *("", "hourly", "* * * *", "0 0 0 0 0 0 0", "60 * * * * *", "* 60 * * * *", "* * 24 * * *", "* * * 0 * *"),
        *("* * * 32 * *", "* * * * 13 *", "* * * * * 7", "* * * * * someday", "0 5,, * * * *", "0 -5 * * * *"),
        *("0 */x * * * *", "0 ? * * * *", "0 0 0 L * *", "00:00:00", "24:00", "00:60:00"),
    ],
)
def test_what_is_no_schedule_is_refused(text: str) -> None:
    """The host says what it could not read, as the real one does not start such a function."""
    with pytest.raises(HostError):
        parse_schedule(text)


def test_a_schedule_that_never_comes_is_accepted_and_never_due() -> None:
    """Owners use 30 February for a timer that they only run by hand."""
    assert parse_schedule("0 0 0 30 2 *").after(NOW).year == 9999


@pytest.mark.parametrize(
    ("text", "is_monitored"),
    [
        ("*/20 * * * * *", False),
        ("0,30 * * * * *", False),
        ("0 * * * * *", True),
        ("*/20 0 * * * *", True),
        ("* * * * *", True),
        ("00:00:59", False),
        ("00:01:00", True),
    ],
)
def test_frequent_schedules_are_not_monitored(text: str, is_monitored: bool) -> None:
    """More than once in each minute: the host switches the monitor off."""
    assert parse_schedule(text).is_monitored is is_monitored


def test_a_timer_without_status_begins_at_now() -> None:
    """What is stored knows when it was computed; what the first run sees does not."""
    due = HOURLY.after(NOW)
    expected = Beginning(ScheduleStatus(NEVER, due, NEVER), ScheduleStatus(NEVER, due, NOW), is_past_due=False)
    assert beginning(None, HOURLY, NOW) == expected


def test_a_stored_time_that_has_passed_is_past_due() -> None:
    """The status is handed over as it is, also when the timer has never run."""
    for stored in (
        ScheduleStatus(NOW - 3 * HOUR, HOURLY.after(NOW - 3 * HOUR), NOW - 3 * HOUR),
        ScheduleStatus(NEVER, HOURLY.after(NOW - 3 * HOUR), NOW - 3 * HOUR),
    ):
        assert beginning(stored, HOURLY, NOW) == Beginning(stored, None, is_past_due=True)


def test_a_stored_time_to_come_is_waited_for() -> None:
    """Nothing missed, nothing to store."""
    stored = ScheduleStatus(NOW, HOURLY.after(NOW), NOW)
    assert beginning(stored, HOURLY, NOW) == Beginning(stored, None, is_past_due=False)


def test_another_schedule_is_computed_anew() -> None:
    """From the last run when that lies ahead, else from now; either way the last run is forgotten."""
    daily = parse_schedule("0 0 12 * * *")
    stored = ScheduleStatus(NOW - HOUR, HOURLY.after(NOW - HOUR), NOW - HOUR)
    ahead = ScheduleStatus(NEVER, daily.after(NOW), NOW - HOUR)
    assert beginning(stored, daily, NOW) == Beginning(ahead, ahead, is_past_due=False)
    late = NOW + 48 * HOUR
    anew = ScheduleStatus(NEVER, daily.after(late), late)
    assert beginning(stored, daily, late) == Beginning(anew, anew, is_past_due=False)


def test_the_json_is_newtonsofts() -> None:
    """Names, order, offsets, and fractions without trailing zeros; what is written can be read."""
    status = ScheduleStatus(NEVER, NOW.replace(microsecond=0), NOW)
    text = timer_info(HOURLY, status, is_past_due=True)
    assert text == (
        '{"Schedule":{"AdjustForDST":true},"ScheduleStatus":{"Last":"0001-01-01T00:00:00+00:00",'
        '"Next":"2026-12-01T10:20:30+00:00","LastUpdated":"2026-12-01T10:20:30.5+00:00"},"IsPastDue":true}'
    )
    assert ScheduleStatus.read(text.partition('"ScheduleStatus":')[2].partition(',"IsPastDue"')[0]) == status


@pytest.mark.parametrize("text", ["", "null", "{}", '{"Last": 1, "Next": 2, "LastUpdated": 3}'])
def test_a_status_that_is_none_is_told(text: str) -> None:
    """Whatever is in the blob."""
    with pytest.raises(ValueError, match=r"."):
        ScheduleStatus.read(text)


def test_fractions_and_days_of_time_spans() -> None:
    """As .NET writes them; its trap of 24:00:00, which it takes for 24 days, is refused."""
    assert timespan("1.02:03:04.5") == timedelta(days=1, hours=2, minutes=3, seconds=4, milliseconds=500)
    assert timespan("00:00:00.0000001") == timedelta()
    with pytest.raises(HostError, match="days are written before a point"):
        timespan("24:00:00")


def test_the_host_id_is_the_setting_or_machine_and_folder() -> None:
    """Two folders are two apps; the setting's name is the documented one in any case."""
    settings = AppSettings({"AzureFunctionsWebHost__hostId": "shop"})
    assert host_id(settings, Path("/shop")) == "shop"
    computed = host_id(AppSettings({}), Path("/shop"))
    assert computed == host_id(AppSettings({}), Path("/shop")) != host_id(AppSettings({}), Path("/stock"))
    assert computed == computed.lower()
    assert len(computed) <= 32
