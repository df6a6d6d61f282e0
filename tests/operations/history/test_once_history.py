"""The history of a `once` function's key names the state that the key is in, and the advice follows that state."""

from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest

from tests.operations.failed_messages.once.test_once_commands import shop, stop  # noqa: F401
from tests.support.terminal import WHY


async def history(shop):  # noqa: F811
    return {each["what"]: each for each in (await shop.cli.json("explain", "a"))["events"]}


async def test_a_finished_call_shows_its_result_and_expiry(shop):  # noqa: F811
    await shop.deliver("item", id="a")
    event = (await history(shop))["processed"]
    result, expiry = event["summary"].split(", marker expires ")
    assert result == 'message a, result "first"'
    assert round((datetime.fromisoformat(f"{expiry}Z") - datetime.now(UTC)) / timedelta(days=1)) == 28
    assert event["summary"] in (await shop.cli("explain", "a")).out


@pytest.mark.parametrize(("minutes", "state"), [(-1, "running"), (1, "crashed")])
async def test_a_claimed_key_is_running_until_its_lease_ends(shop, minutes, state):  # noqa: F811
    before = datetime.now(UTC)
    await shop.deliver("item", id="a", crash=True)
    with patch("shared.operations.history.marker_events.datetime") as clock:
        clock.now.return_value = (before if minutes < 0 else datetime.now(UTC)) + timedelta(minutes=minutes)
        [event] = (await history(shop)).values()
    assert (event["what"], event["time_known"]) == (state, state == "running")


@pytest.mark.parametrize(
    ("answer", "after", "advice"),
    [(("--done", "7"), ["resolved"], "only clears the list"), (("--not-done",), [], "The key is free now")],
)
async def test_a_stopped_key_is_resolved(shop, answer, after, advice):  # noqa: F811
    key, _ = await stop(shop, "mail")
    assert list(await history(shop)) == ["stopped", "parked"]
    await shop.cli.json("effects", "resolve", key, "mail", *answer, *WHY)
    assert list(await history(shop)) == ["parked", "resolve", *after]
    out = (await shop.cli("status")).out
    assert advice in out
    assert "unknown whether" not in out
