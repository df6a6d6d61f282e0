"""A skip or retry changes the times that it lists, and each of them is found again in the audit and the history."""

import json
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from azure.cosmos.partition_key import NonePartitionKeyValue

from shared.idempotency import TransientFailure
from shared.operations.audit.trail import Audit, Subject, find_actions
from shared.operations.stuck_work import timers
from shared.timers.record import MAX_CAUSE, Step
from tests.support.console import console_for
from tests.support.terminal import WHY

from ..endings.stage import DAY, MINUTE
from .gym import MEMBERS, opened_gym

ACCEPT = ("--accept-risk", "started-step")


@pytest.fixture
def open_gym(azurite, tmp_path):
    return partial(opened_gym, azurite, tmp_path)


def command(gym, action, *words, code=0):
    return gym.cli.json("timers", action, "billing", *words, *WHY, code=code)


async def events(gym, id, what):
    ran = await gym.cli("explain", id, "--json")
    return [event for event in ran.json["events"] if event["what"] == what]


async def audited(gym, id):
    return sorted(action["subject"] for action in (await gym.cli.json("audit", "list", id))["actions"])


async def test_time_selects_one_step_to_skip_and_one_to_retry(open_gym):
    async with open_gym(ann="refused", bob="refused") as gym:
        first, second, third = await gym.days(3)
        gym.faults.clear()

        await command(gym, "skip", "--partition", "ann", "--time", second)
        await command(gym, "retry", "--time", third)
        await gym.stage.wait(0)

        assert await gym.listed() == [("ann", first), ("bob", first), ("bob", second)]
        assert gym.times_charged("ann") == gym.times_charged("bob") == [third]


async def test_the_times_behind_a_step_are_in_the_list_the_result_the_audit_and_the_history(open_gym):
    async with open_gym(bob="bug") as gym:
        first, second, third, fourth, fifth = await gym.days(5)
        gym.faults.clear()
        listed = (await gym.cli("timers", "list")).out
        assert f"4 later steps waiting: {second} to {fifth}" in listed
        assert ("Gym._bill, line" in listed, "price" in listed) == (True, False)
        assert len(await events(gym, f"{third}/bob", "waiting")) == 1

        ran = await gym.cli("timers", "skip", "billing", "--partition", "bob", "--until", fourth, *WHY)
        await gym.stage.wait(0)

        assert gym.times_charged("bob") == [fifth]
        assert first in ran.out
        assert f"{second} to {fourth}" in ran.out
        assert await audited(gym, "bob") == [f"billing/{first}/bob", f"billing/{second}..{fourth}/bob"]
        assert len(await events(gym, "bob", "skip")) == 2
        for id, skips in ((f"{first}/bob", 1), (f"{third}/bob", 1), (f"{fifth}/bob", 0), (f"{third}/ann", 0)):
            assert len(await events(gym, id, "skip")) == skips, id


async def test_an_action_on_several_steps_is_found_for_each_and_for_no_other(open_gym):
    async with open_gym(**dict.fromkeys(MEMBERS, "refused")) as gym:
        first, second = await gym.days(2)
        await command(gym, "skip", "--partition", "ann", "--until", "2100-01-01")
        await command(gym, "retry")
        await command(gym, "skip", "--partition", "bob", "--until", "2100-01-01")

        assert await audited(gym, "cy") == [f"billing/{first}/cy", f"billing/{second}/cy"]
        assert await audited(gym, f"{first}/ann") == [f"billing/{first}/ann"]
        assert [event["partition"] for event in await events(gym, "ann", "skip")] == ["ann"] * 3
        assert await events(gym, "ann", "retry") == []
        assert len(await events(gym, f"{second}/cy", "retry")) == 1


async def test_the_entries_of_an_earlier_release_are_not_related_by_their_timers_name(open_gym):
    async with open_gym() as gym:
        audit = await Audit.begin(gym.services, "Why.")
        for member in ("ann", "bob"):
            async with audit.recording("skip", [Subject("billing", None, [member], partitions=[member])]):
                pass

        assert await audited(gym, "ann") == ["billing"]
        assert len(await events(gym, "ann", "skip")) == 1


async def test_a_skip_in_all_partitions_is_in_each_members_history(open_gym):
    async with open_gym() as gym:
        due = await gym.next_day()
        await command(gym, "skip", "--until", timers.time_text(due + timedelta(days=2)))

        assert len(await events(gym, "cy", "skip")) == 1
        assert len(await events(gym, f"{timers.time_text(due + timedelta(days=1))}/cy", "skip")) == 1
        assert await events(gym, f"{timers.time_text(due)}/cy", "skip") == []
        assert await events(gym, "nobody", "skip") == []


async def test_the_history_finds_a_step_as_it_is_printed_and_a_members_rejected_steps(open_gym):
    async with open_gym(cy="refused") as gym:
        first, _ = await gym.days(2)
        await gym.stage.log.export()

        assert len(await events(gym, f"{first}/ann", "processed")) == 1
        assert len(await events(gym, f"{first}/cy", "rejected")) == 1
        assert len(await events(gym, f"billing/{first}/cy", "rejected")) == 1
        assert len(await events(gym, "cy", "rejected")) == 2
        assert await events(gym, "ann", "rejected") == []


@pytest.mark.parametrize(
    ("fault", "risks"),
    [("bug after the charge", ["started-step"]), ("bank down", []), ("declined", []), ("bug", [])],
)
async def test_skipping_is_a_risk_only_if_a_call_may_have_happened(open_gym, fault, risks):
    async with open_gym(bob=fault) as gym:
        [due] = await gym.days(1)

        result = await command(gym, "skip", "--time", due, code=len(risks))

        assert result.get("risks", []) == risks
        assert len(await gym.listed()) == len(risks)
        assert len(await find_actions(gym.services)) == 1 - len(risks)


@pytest.mark.parametrize("selection", ["--time", "--until"])
async def test_skipping_a_running_step_is_a_risk(open_gym, selection):
    async with open_gym(["ann"]) as gym:
        codes = []

        async def skip():
            due = timers.time_text((await timers.read(gym.services, "billing")).latest)
            for words in ((), ACCEPT):
                codes.append((await gym.cli("timers", "skip", "billing", selection, due, *words, *WHY)).code)

        gym.meanwhile = skip
        await gym.next_day()

        assert codes == [1, 0]


async def test_a_retry_lifts_only_the_refusals_of_the_steps_that_it_lists(open_gym):
    async with open_gym(ann="declined", bob="declined") as gym:
        await gym.next_day()
        gym.faults.clear()

        await gym.cli.json("timers", "retry", "billing", "--dry-run")
        await command(gym, "retry", "--partition", "ann")

        actions = [(action.action, *action.partitions, action.outcome) for action in await find_actions(gym.services)]
        assert actions == [("lift", "ann", "succeeded"), ("retry", "ann", "succeeded")]
        assert (await gym.cli.json("explain", "bob"))["next_steps"][-1]["arguments"][1] == "lift"


async def test_the_advice_to_skip_a_group_gives_up_no_time_that_waits_behind_it(open_gym):
    async with open_gym(ann="bug") as gym:
        await gym.next_day()
        gym.faults["bob"] = "bug"
        [second] = await gym.days(1)
        gym.faults.clear()

        [group] = await gym.groups()
        await gym.follow(group, "skip")

        assert gym.times_charged("ann") == [second]


async def test_a_timer_that_is_behind_is_shown_until_it_has_caught_up(open_gym):
    async with open_gym(["ann"]) as gym, console_for(gym.services) as console:
        seen = []

        async def look():
            seen.extend([await gym.groups(), await gym.cli("timers", "list"), await console.get("/timers")])

        await gym.pass_time(3 * DAY)
        gym.meanwhile = look
        await gym.stage.wait(0)

        [group], listed, page = seen
        assert (group["reason"], listed.code) == ("behind", 1)
        assert "behind by" in listed.out
        assert "behind by" in page
        assert await gym.groups() == []
        assert (await gym.cli("timers", "list")).code == 0


async def test_the_advice_to_skip_works_while_a_timer_is_behind(open_gym):
    async with open_gym(["ann"]) as gym:

        async def skip():
            [group] = await gym.groups()
            *words, _ = group["next_step"]["otherwise"]["arguments"]
            await gym.cli(*words, "Too late.")

        await gym.pass_time(3 * DAY)
        gym.meanwhile = skip
        await gym.stage.wait(0)

        assert gym.days_charged() == {"ann": 1}
        assert await gym.groups() == []


async def test_documents_without_a_partition_key_are_shown_until_they_are_gone(open_gym):
    async with open_gym(["ann"]) as gym, console_for(gym.services) as console:
        container = (await gym.services.runtime.stores["members"]._opened()).container
        await container.create_item({"id": "member"})
        await gym.next_day()

        [group] = await gym.groups()
        assert (group["reason"], group["count"]) == ("left out", 1)
        assert (await gym.cli.json("timers", "list", code=1))["timers"][0]["left_out"] == 1
        assert "1 document left out" in await console.get("/timers")

        await container.delete_item("member", NonePartitionKeyValue)
        await gym.stage.wait(65 * MINUTE)
        assert await gym.groups() == []


async def test_a_failure_of_the_record_is_over_once_a_run_has_written_it(open_gym):
    async with open_gym(["ann"]) as gym:

        def fail_after_the_charge(method, *arguments):
            if method == "commit" and arguments[0] == "billing" and gym.charges:
                raise TransientFailure("The database is down.")

        gym.stage.before_request = fail_after_the_charge
        await gym.next_day()
        assert "The database is down" in json.dumps(await gym.groups())

        gym.stage.before_request = lambda *_: None
        await gym.stage.wait(20 * MINUTE)
        assert await gym.groups() == []


def test_a_cause_that_the_record_has_cut_ends_after_a_whole_word():
    now = datetime.now(UTC)
    step = Step(partition="ann", due=now, began=now, retry_at=now, cause=("declined " * 30)[:MAX_CAUSE])

    assert set(timers.cause_text(step).split()) == {"declined", "…"}
    assert timers.cause_text(step.but(cause="No plan")) == "No plan."
    assert timers.cause_text(step.but(cause=("A card was declined. " * 10)[:MAX_CAUSE])).endswith("declined. …")
