"""After a skip or a retry, the commands and the console say what will really happen to each step."""

from datetime import UTC, datetime
from functools import partial

import pytest

from shared.idempotency import Occurrence
from shared.operations.audit.trail import find_actions
from shared.operations.stuck_work import timers
from shared.timers.record import State
from tests.support.console import console_for
from tests.support.terminal import WHY, choices

from ..endings.stage import MINUTE
from .gym import opened_gym
from .test_timer_changes import ACCEPT, command, events


@pytest.fixture
def open_gym(azurite, tmp_path):
    return partial(opened_gym, azurite, tmp_path)


async def test_the_refusal_of_a_skipped_step_is_not_lifted(open_gym):
    async with open_gym(bob="declined") as gym:
        skipped, kept = await gym.days(2)
        await command(gym, "skip", "--time", skipped)
        assert [action.action for action in await find_actions(gym.services)] == ["skip"]

        def lift(time):
            return gym.cli("effects", "lift", f"{time.replace('Z', '+00:00')}/bob", *WHY)

        refused = await lift(skipped)
        assert (refused.code, "nothing runs it again" in " ".join(refused.err.split())) == (2, True)
        assert (await lift(kept)).code == 0


async def test_the_refusal_of_a_timer_with_due_is_lifted_although_its_record_has_no_step(open_gym):
    first = datetime(2026, 2, 1, 2, tzinfo=UTC)

    async def due(_now):
        yield Occurrence("billing", first)

    async with open_gym(options={"for_each": None, "due": due}) as gym:
        gym.faults[""] = "declined"
        await gym.next_day()
        gym.faults.clear()

        await gym.cli.json("effects", "lift", first.isoformat(), *WHY)
        await gym.next_day()

        assert gym.days_charged() == {"": 1}


async def test_later_times_are_listed_only_behind_the_step_that_holds_them_up(open_gym):
    async with open_gym(bob="refused") as gym:
        await gym.days(1)
        gym.faults["bob"] = "bug"
        await gym.days(1)
        gym.faults["cy"] = "bug"
        await gym.days(1)

        listed = await gym.cli("timers", "list")

        assert len(await gym.listed()) == 3
        assert listed.out.count("later step waiting") == 1


async def test_a_skipped_step_with_an_unaccounted_call_can_only_be_closed(open_gym):
    async with open_gym(bob="refused after the charge") as gym:
        [due] = await gym.days(1)
        [listed] = (await gym.cli.json("effects", "list", code=1))["items"]
        assert listed["next_step"]["arguments"][:2] == ["effects", "lift"]
        await command(gym, "skip", "--time", due, *ACCEPT)

        [group] = await gym.groups()
        assert not any("lift" in choice["arguments"] for choice in choices(group["next_step"]))
        await gym.follow(group, "close")
        assert await gym.groups() == []


async def test_the_history_does_not_call_a_skipped_step_failing(open_gym):
    async with open_gym(ann="bug", bob="bug") as gym:
        [due] = await gym.days(1)
        await gym.stage.log.export()

        await command(gym, "skip", "--time", due, "--partition", "bob")

        assert len(await events(gym, f"{due}/ann", "failing")) == 1
        assert await events(gym, f"{due}/bob", "failing") == []


async def test_steps_that_are_queued_to_run_need_no_attention(open_gym):
    async with open_gym(bob="declined") as gym:
        await gym.days(2)
        gym.faults.clear()

        await command(gym, "retry")

        assert await gym.groups() == []
        [timer] = (await gym.cli.json("timers", "list"))["timers"]
        assert timer["state"] == "2 waiting"


async def test_the_completed_call_of_a_queued_step_stays_listed(open_gym):
    async with open_gym(bob="bug after the charge") as gym:
        await gym.days(1)
        await gym.pass_time(5 * MINUTE)
        progress = await timers.read(gym.services, "billing")
        [step] = progress.steps()
        progress.record.replace(step, step.but(state=State.WAITING))
        await progress.save()

        assert len((await gym.cli.json("effects", "list", code=1))["items"]) == 1


async def test_the_history_calls_only_the_skipped_refusal_given_up(open_gym):
    async with open_gym(bob="declined") as gym, console_for(gym.services) as console:
        skipped, kept = await gym.days(2)
        await command(gym, "skip", "--time", skipped)

        for time, is_given_up in ((skipped, True), (kept, False)):
            printed = (await gym.cli("explain", f"{time}/bob")).out
            for shown in (printed, await console.get(f"/history?id={time}/bob")):
                assert ("given this time up" in shown, "keeps failing" in shown) == (is_given_up, not is_given_up)


@pytest.mark.parametrize("action", ["retry", "skip"])
async def test_queued_steps_stay_listed_until_they_have_run(open_gym, action):
    """A retry queues the rejected step. A skip of the failing step queues the time behind it."""
    async with open_gym(bob="refused" if action == "retry" else "bug") as gym, console_for(gym.services) as console:
        first, second = await gym.days(2)
        gym.faults.clear()
        queued = [first, second] if action == "retry" else [second]

        await command(gym, action, *(["--time", first] if action == "skip" else []))

        items = (await gym.cli.json("timers", "list"))["items"]
        page = await console.get("/timers")
        assert [item["state"] for item in items] == ["waiting"] * len(queued)
        assert (page.count('"badge">waiting<'), "Retry…" in page) == (len(queued), False)
        assert "Nothing needs attention" in await console.get("/")

        await gym.stage.wait(0)
        assert gym.times_charged("bob") == queued
        assert (await gym.cli.json("timers", "list"))["items"] == []
