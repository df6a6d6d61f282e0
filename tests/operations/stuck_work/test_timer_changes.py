"""A skip or retry changes the times that it lists, and each of them is found again in the audit and the history."""

import json
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from azure.cosmos.partition_key import NonePartitionKeyValue

from shared.idempotency import StoredClaim, TransientFailure, Upsert
from shared.idempotency.effects.resolution import write_closed
from shared.operations.audit.trail import Audit, Subject, find_actions
from shared.operations.stuck_work import effects, timers
from shared.operations.stuck_work.timer_calls import Calls
from shared.operations.stuck_work.timer_plans import Request, TimerChange
from shared.timers.changes import Behind, Change
from shared.timers.record import MAX_CAUSE, State, Step
from tests.support.console import console_for
from tests.support.terminal import WHY

from ..endings.stage import DAY, MINUTE, staged
from .gym import MEMBERS, Gym, opened_gym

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


async def close(gym, item):
    await gym.cli.json("effects", "close", item.name, *WHY)


async def commit_without_telling_the_record(gym, _item):
    before = await timers.read(gym.services, "billing")
    gym.faults.clear()
    await gym.stage.wait(10 * MINUTE)

    progress = await timers.read(gym.services, "billing")
    progress.record.add(*before.steps())
    await progress.save()


async def store_in_a_newer_format(gym, item):
    document = {"id": item.stored.id, "marker": {"schema": 99}}
    await gym.services.runtime.stores["members"].commit(item.partition, [Upsert(item.stored.id, document)])


@pytest.mark.parametrize("settle", [close, commit_without_telling_the_record, store_in_a_newer_format])
async def test_skipping_is_no_risk_without_an_open_claim(open_gym, settle):
    async with open_gym(["bob"], bob="bug after the charge") as gym:
        [due] = await gym.days(1)
        await gym.pass_time(5 * MINUTE)
        await settle(gym, *await effects.find(gym.services))

        await command(gym, "skip", "--time", due)

        assert await gym.listed() == []


async def test_a_retry_lifts_a_declined_call_whose_claim_the_app_has_closed(open_gym):
    async with open_gym(["bob"], bob="bug after the decline") as gym:
        await gym.days(1)
        await gym.pass_time(5 * MINUTE)
        gym.faults.clear()

        [item] = await effects.find(gym.services)
        consumer = gym.services.consumers["billing"].consumer
        claim = StoredClaim.of(item.partition, await consumer.store.read(item.partition, item.stored.id))
        await write_closed(consumer.store, consumer.placement, claim, refusal=None)  # As `reconcile_effects` does.

        await command(gym, "retry")
        await gym.stage.wait(0)

        assert gym.days_charged() == {"bob": 1}


async def test_a_partition_is_selected_only_by_its_canonical_text(open_gym):
    async with open_gym(["7"], options={"key": "/member:number"}) as gym:
        await command(gym, "skip", "--until", "2100-01-01", "--partition", "7.0", code=2)
        await command(gym, "skip", "--until", "2100-01-01", "--partition", "7")


async def test_an_empty_partition_does_not_select_a_step_from_before_for_each(open_gym):
    async with open_gym(["ann"], ann="refused") as gym:
        [due] = await gym.days(1)
        progress = await timers.read(gym.services, "billing")
        progress.record.add(progress.steps()[0].but(partition=""))
        await progress.save()

        await command(gym, "skip", "--time", due, "--partition", "", code=2)

        assert await gym.listed() == [("", due), ("ann", due)]


async def test_a_partition_of_a_timer_that_has_no_record_has_nothing_to_skip(azurite, tmp_path):
    gym = Gym(["ann"])
    async with staged(gym.app, azurite, tmp_path) as gym.stage:
        await gym.services.runtime.stores["members"].commit("ann", [Upsert("member", {})])

        refused = await command(gym, "skip", "--until", "2100-01-01", "--partition", "ann", code=2)

        assert "has no record" in refused["error"]


FEB, MAR, MAY = (datetime(2026, month, 1, 2, tzinfo=UTC) for month in (2, 3, 5))
WAITING = Step(partition="ann", due=FEB, began=FEB, retry_at=FEB)
FAILING = WAITING.with_cause(State.FAILING, "KeyError")
THREE_BEHIND, TWO_BEHIND = ([Behind("ann", MAR, MAY, count)] for count in (3, 2))


@pytest.mark.parametrize(
    ("selection", "shown", "found", "is_same"),
    [
        ({"until": MAY}, Change([WAITING]), Change([WAITING.but(partition="bob")]), True),
        ({"time": FEB}, Change([WAITING]), Change([WAITING.but(partition="bob")]), False),
        ({"until": MAY}, Change([FAILING]), Change([FAILING.but(partition="bob")]), False),
        ({"until": MAY}, Change([WAITING], THREE_BEHIND), Change([WAITING], TWO_BEHIND), True),
        ({"until": MAY}, Change([FAILING], THREE_BEHIND), Change([FAILING], TWO_BEHIND), False),
    ],
)
def test_only_a_skip_until_some_time_lets_steps_under_way_change_after_its_preview(selection, shown, found, is_same):
    request = Request("skip", "billing", **selection)

    before, after = (TimerChange(request, change, Calls(), None, has_partitions=True) for change in (shown, found))

    assert (before.version == after.version) is is_same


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
