"""What a starting host makes of a timer's stored status."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from local.host.app_settings import AppSettings
from local.host.host_id import host_id
from local.host.timers.status import NEVER, Beginning, ScheduleStatus, beginning, timer_info
from shared.host_rules.schedules import parse_schedule

# A Tuesday.
NOW = datetime(2026, 12, 1, 10, 20, 30, 500_000, tzinfo=UTC)
HOUR = timedelta(hours=1)
HOURLY = parse_schedule("0 0 * * * *")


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


def test_the_host_id_is_the_setting_or_machine_and_folder() -> None:
    """Two folders are two apps; the setting's name is the documented one in any case."""
    settings = AppSettings({"AzureFunctionsWebHost__hostId": "shop"})
    assert host_id(settings, Path("/shop")) == "shop"
    computed = host_id(AppSettings({}), Path("/shop"))
    assert computed == host_id(AppSettings({}), Path("/shop")) != host_id(AppSettings({}), Path("/stock"))
    assert computed == computed.lower()
    assert len(computed) <= 32
