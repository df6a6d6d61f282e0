"""When an NCRONTAB expression or an interval is due."""

from datetime import UTC, datetime

import pytest

from shared.host_rules.schedules import InvalidSchedule, parse_schedule

NOW = datetime(2026, 12, 1, 10, 20, 30, 500_000, tzinfo=UTC)  # a Tuesday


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
        *("0 */x * * * *", "0 ? * * * *", "0 0 0 L * *", "24:00", "00:60:00"),
    ],
)
def test_what_is_no_schedule_is_refused(text: str) -> None:
    """The host says what it could not read, as the real one does not start such a function."""
    with pytest.raises(InvalidSchedule):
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
