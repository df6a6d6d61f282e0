"""An operator sees what a billing timer has left undone, and ends it with the commands that `status` prints."""

import asyncio
from collections import Counter
from contextvars import Context
from datetime import timedelta
from functools import partial
from itertools import count

import pytest

from shared.cli.terminal import operating
from shared.idempotency import (
    CommitConflict,
    TransientFailure,
)
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.errors import InvalidRequest, ServiceUnavailable
from shared.operations.risks import Risks
from shared.operations.stuck_work import effects, timers
from shared.operations.stuck_work.timer_changes import change
from shared.operations.stuck_work.timer_plans import Request, TimerChange
from shared.timers.progress import Progress
from tests.support.console import console_for
from tests.support.terminal import WHY, choices, run

from ..endings.stage import DAY, HOUR, MINUTE
from ..environment.test_exported_connections import clean_shell, select_azd_environment  # noqa: F401
from .gym import MEMBERS, opened_gym

CONFLICT = CommitConflict("The record has changed.", index=0)


@pytest.fixture
def open_gym(azurite, tmp_path):
    return partial(opened_gym, azurite, tmp_path)


def summary(groups):
    return [(group["command"], group["reason"], group["count"]) for group in groups]


def actions_offered(groups):
    return {word for group in groups for choice in choices(group["next_step"]) for word in choice["arguments"][:2]}


async def test_a_healthy_timer_is_listed_and_needs_no_attention(open_gym):
    async with open_gym() as gym:
        due = await gym.next_day()

        [timer] = (await gym.cli.json("timers", "list"))["timers"]
        assert (timer["state"], timer["begun"], timer["total"]) == ("ok", 3, 3)
        assert (timer["latest"], timer["next"]) == (due.isoformat(), (due + timedelta(days=1)).isoformat())
        assert await gym.groups() == []


@pytest.mark.parametrize(
    ("fault", "state", "cause"),
    [
        ("bug", "failing", "KeyError in "),
        ("bug after the charge", "failing", "KeyError"),
        ("refused", "rejected", "no plan"),
    ],
)
async def test_the_advice_to_retry_finishes_a_step(open_gym, fault, state, cause):
    async with open_gym(bob=fault) as gym:
        await gym.next_day()
        [group] = groups = await gym.groups()
        assert summary(groups) == [("timers", state, 1)]
        assert cause in group["description"]
        assert "resubmit" not in str(group).lower()

        gym.faults.clear()
        await gym.follow(group, "retry")

        assert gym.days_charged() == Counter(MEMBERS)
        assert await gym.groups() == []


@pytest.mark.parametrize(
    ("options", "is_replaced"),
    [({"catch_up": False, "effects": []}, True), ({"catch_up": False}, False), ({"effects": []}, False)],
)
async def test_status_lists_a_failed_time_and_says_whether_the_next_replaces_it(open_gym, options, is_replaced):
    async with open_gym(options={"for_each": None, **options}) as gym:
        gym.faults[""] = "bug"
        first = await gym.next_day()
        [group] = await gym.groups()
        assert ("replaces it" in group["description"]) == is_replaced

        second = await gym.next_day()
        assert await gym.listed() == [("", timers.time_text(second if is_replaced else first))]


async def test_a_declined_charge_is_made_again_by_the_advice_to_retry(open_gym):
    async with open_gym(ann="declined", cy="declined") as gym:
        await gym.next_day()
        gym.faults.clear()

        [group] = await gym.groups()
        assert (group["reason"], group["count"]) == ("rejected", 2)
        await gym.follow(group, "retry")

        assert gym.days_charged() == Counter(MEMBERS)
        assert await gym.groups() == []


async def test_a_crash_is_listed_without_advice_to_close_and_ends_by_itself(open_gym):
    async with open_gym(bob="crash") as gym:
        await gym.next_day()
        gym.faults.clear()

        for seconds in (2 * MINUTE, HOUR):  # before and after the invocation's timeout
            await gym.pass_time(seconds)
            groups = await gym.groups()
            calls = (await gym.cli.json("effects", "list", code=1))["items"]
            assert "close" not in actions_offered([*groups, *calls])
        assert [reason for _, reason, _ in summary(groups)] == ["crashed"]

        await gym.stage.wait(10 * MINUTE)
        assert gym.days_charged() == Counter(MEMBERS)
        assert await gym.groups() == []


async def test_the_advice_to_skip_gives_up_only_its_own_group(open_gym):
    async with open_gym(ann="bug", bob="bug", cy="refused") as gym:
        await gym.next_day()

        for failing in (2, 1):
            groups = await gym.groups()
            assert summary(groups) == [("timers", "failing", failing), ("timers", "rejected", 1)]
            await gym.follow(groups[0], "skip")
        assert summary(await gym.groups()) == [("timers", "rejected", 1)]

        gym.faults.clear()
        await gym.next_day()
        assert gym.days_charged() == Counter(MEMBERS)


async def test_the_call_of_a_skipped_step_stays_listed_until_it_is_closed(open_gym):
    async with open_gym(bob="bug after the charge") as gym:
        await gym.next_day()
        await gym.follow((await gym.groups())[0], "skip")
        await gym.pass_time(5 * MINUTE)

        [group] = await gym.groups()
        assert group["command"] == "effects"
        await gym.follow(group, "close")
        assert await gym.groups() == []


async def test_a_skipped_step_without_a_call_leaves_nothing_to_close_and_no_claim_to_alert_on(open_gym):
    async with open_gym(bob="bank down") as gym:
        await gym.next_day()
        await gym.follow((await gym.groups())[0], "skip")

        await gym.stage.wait(5 * MINUTE)
        assert await gym.groups() == []
        await gym.stage.wait(50 * MINUTE)
        assert await effects.find(gym.services) == []


@pytest.mark.parametrize(("skips", "days"), [(False, 3), (True, 0)])
async def test_overdue_times_are_listed_until_they_run_or_are_skipped(open_gym, skips, days):
    async with open_gym() as gym:
        await gym.pass_time(3 * DAY)
        [group] = await gym.groups()
        assert group["reason"] == "stalled"
        assert (await gym.cli("timers", "list")).code == 1

        await (gym.follow(group, "skip") if skips else gym.stage.wait(0))

        assert gym.days_charged().total() == days * len(MEMBERS)
        assert await gym.groups() == []


@pytest.mark.parametrize(("action", "days"), [("retry", 1), ("skip", 0)])
async def test_held_times_run_only_if_the_risk_is_accepted(open_gym, action, days):
    async with open_gym() as gym:
        await gym.move_to_another_account()
        due = await gym.next_day()

        refused = await gym.cli.json("timers", "retry", "billing", *WHY, code=1)
        await gym.stage.wait(HOUR)
        assert (refused["risks"], gym.charges) == (["duplicate"], {})
        assert await find_actions(gym.services) == []

        [group] = await gym.groups()
        await gym.follow(group, action, TIME=due.isoformat())
        assert gym.days_charged().total() == days * len(MEMBERS)
        assert await gym.groups() == []


async def test_a_members_future_times_can_be_skipped(open_gym):
    async with open_gym() as gym:
        until = await gym.next_day() + timedelta(days=2)
        words = ("timers", "skip", "billing", "--until", until.isoformat(), "--partition", "bob")
        await gym.cli.json(*words, "--dry-run")
        assert (await gym.cli.json("timers", "list"))["timers"][0]["skipped"] == {}

        await gym.cli.json(*words, *WHY)
        for _ in range(3):
            await gym.next_day()

        assert gym.days_charged() == {"ann": 4, "bob": 2, "cy": 4}
        [action] = await find_actions(gym.services)
        assert (action.action, action.times.last, action.outcome) == ("skip", until, "succeeded")
        assert action.parameters == {"until": timers.time_text(until), "partition": "bob"}


async def test_invalid_requests_change_nothing(open_gym):
    async with open_gym() as gym:
        for words in (
            "skip billing --until 2100-01-01 --partition bobby",
            "skip billing --until tomorrow",
            "skip billing --until 9999-12-31T23:59:59-12:00",
            "skip billing --until 2001-01-01",
            "skip invoicing --until 2100-01-01",
            "retry billing",
            "skip billing",
            "skip billing --time 2100-01-01T02:00",
            "skip billing --time 2100-01-01T02:00 --until 2100-01-01T02:00",
        ):
            assert (await gym.cli("timers", *words.split(), *WHY)).code == 2, words

        await gym.next_day()
        assert gym.days_charged() == Counter(MEMBERS)
        assert await find_actions(gym.services) == []


async def test_a_long_list_says_what_it_leaves_out_and_one_command_covers_it(open_gym):
    members = [f"member-{number:03}" for number in range(110)]
    async with open_gym(members, **dict.fromkeys(members, "refused")) as gym, console_for(gym.services) as console:
        await gym.next_day()

        assert "Showing 50 of 110." in (await gym.cli("timers", "list")).out
        assert len((await gym.cli.json("timers", "list", code=1))["items"]) == 110
        first_page = await console.get("/timers")
        assert members[-1] not in first_page
        assert members[-1] in await console.follow(first_page, "Next")

        [group] = await gym.groups()
        await gym.follow(group, "skip")
        assert await gym.groups() == []
        actions = await find_actions(gym.services)
        assert sorted(action.partitions for action in actions) == [[member] for member in members]
        original = (await gym.cli.json("audit", "show", members[-1]))["original"]
        assert (original["document"]["partition"], original["document"]["state"]) == (members[-1], "rejected")


async def test_the_console_retries_one_partition(open_gym):
    async with open_gym(ann="refused", bob="refused") as gym, console_for(gym.services) as console:
        await gym.next_day()
        gym.faults.clear()
        assert "2 rejected" in await console.follow(await console.get("/"), "2 × rejected")

        await console.confirm(await console.post("/timers/retry", name="billing", partition="bob"))
        await gym.stage.wait(0)

        assert gym.days_charged() == {"bob": 1, "cy": 1}


async def test_an_old_preview_does_not_skip_a_later_failure(open_gym):
    async with open_gym(ann="refused") as gym, console_for(gym.services) as console:
        due = await gym.next_day()
        until = timers.time_text(due + timedelta(days=1))
        preview = await console.post("/timers/skip", name="billing", until=until)
        gym.faults["bob"] = "refused"
        await gym.next_day()

        assert "has changed since" in await console.confirm(preview, 409)
        assert (await gym.cli.json("timers", "list", code=1))["count"] == 3
        assert await find_actions(gym.services) == []


async def test_an_old_preview_does_not_skip_a_step_that_has_failed_in_another_way_since(open_gym):
    async with open_gym(ann="bug") as gym, console_for(gym.services) as console:
        until = timers.time_text(await gym.next_day())
        preview = await console.post("/timers/skip", name="billing", until=until)
        gym.faults["ann"] = "bug after the charge"
        await gym.stage.wait(10 * MINUTE)

        assert "has changed since" in await console.confirm(preview, 409)
        assert (await gym.cli.json("timers", "list", code=1))["count"] == 1


async def test_an_old_preview_does_not_skip_other_times_than_it_has_shown(open_gym):
    async with open_gym() as gym, console_for(gym.services) as console:
        until = timers.time_text(await gym.next_day() + timedelta(days=2))
        preview = await console.post("/timers/skip", name="billing", until=until)
        await gym.next_day()

        assert "has changed since" in await console.confirm(preview, 409)
        await gym.next_day()
        assert gym.days_charged() == dict.fromkeys(MEMBERS, 3)


@pytest.mark.parametrize(("agrees", "retried"), [(False, 0), (True, 2)])
async def test_a_late_answer_leads_to_a_new_question(open_gym, tmp_path, monkeypatch, *, agrees, retried):
    async with open_gym(ann="refused") as gym:
        await gym.next_day()
        loop = asyncio.get_running_loop()

        questions = count()

        def confirmed(*_):
            if next(questions):
                return agrees
            Context().run(asyncio.run_coroutine_threadsafe, gym.next_day(), loop).result()
            return True

        select_azd_environment(tmp_path, gym.cli.settings)
        monkeypatch.setattr(operating, "is_interactive", lambda _: True)
        monkeypatch.setattr(operating, "confirmed", confirmed)
        ran = await run("--app", "tests.operations.endings.stage:current_app", "timers", "retry", "billing", *WHY)

        assert (ran.code, next(questions)) == (0 if agrees else 2, 2)
        assert "2 unfinished steps" in ran.out
        assert len(await find_actions(gym.services)) == retried


@pytest.mark.parametrize(
    ("failures", "is_saved", "error", "outcome", "unfinished"),
    [
        ([CONFLICT], False, None, "succeeded", 0),
        ([CONFLICT] * 5, False, ServiceUnavailable, "failed", 1),
        ([CONFLICT], True, InvalidRequest, "unknown", 0),
        ([TransientFailure("No response.")], True, ServiceUnavailable, "unknown", 0),
    ],
)
async def test_the_audit_tells_the_truth_about_a_save_that_fails(
    open_gym, monkeypatch, *, failures, is_saved, error, outcome, unfinished
):
    async with open_gym(ann="refused") as gym:
        request = Request("skip", "billing", until=await gym.next_day())
        save, remaining = Progress.save, list(failures)

        async def failing_save(progress):
            if is_saved or not remaining:
                await save(progress)
            if remaining:
                raise remaining.pop()

        monkeypatch.setattr(Progress, "save", failing_save)
        changing = change(gym.services, request, await Audit.begin(gym.services, "Why."), Risks())
        [result] = await asyncio.gather(changing, return_exceptions=True)

        assert isinstance(result, error or TimerChange)
        assert [action.outcome.partition(":")[0] for action in await find_actions(gym.services)] == [outcome]
        assert len((await timers.read(gym.services, "billing")).steps()) == unfinished


async def test_the_console_finds_a_partition_by_a_part_of_its_name(open_gym):
    async with open_gym(ann="refused", bob="refused") as gym, console_for(gym.services) as console:
        await gym.next_day()

        page = await console.get("/timers?partition=bo")

        assert ("/history?id=bob" in page, "/history?id=ann" in page) == (True, False)
