"""An operator sees what a billing timer has left undone, and ends it with the commands that `status` prints."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from contextvars import Context
from datetime import timedelta

import pytest

from shared.app import IdempotentApp
from shared.cli import operating
from shared.idempotency import (
    CommitConflict,
    Create,
    Done,
    Effect,
    NotPerformed,
    Occurrence,
    Refused,
    TransientFailure,
    UnitOfWork,
)
from shared.operations.audit import originals
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.errors import InvalidRequest, ServiceUnavailable
from shared.operations.risks import Risks
from shared.operations.stuck_work import effects, timers
from shared.transports.timers.progress import Progress
from shared.transports.timers.record import Record
from tests.support.console import console_for
from tests.support.terminal import WHY, choices, run, with_reason

from ..endings.stage import DAY, HOUR, MINUTE, staged
from ..endings.triggers import timer_request
from ..environment.test_exported_connections import clean_shell, select_azd_environment  # noqa: F401

MEMBERS = ["ann", "bob", "cy"]
CONFLICT = CommitConflict("The record has changed.", index=0)


class Gym:
    """A timer that charges each member daily. `faults` says what goes wrong for a member."""

    def __init__(self, members):
        self.members = members
        self.faults = {}
        self.charges = Counter()
        self.keys = set()
        self.stage = None
        self.app = IdempotentApp(database="gym")
        container = self.app.container("members", partition_key="/member")

        async def look_up(key):
            return Done(None) if key in self.keys else None

        @self.app.on_timer(
            "0 0 2 * * *",
            name="billing",
            container=container,
            for_each={"id": "member"},
            effects=[Effect(name="charge", look_up=look_up)],
        )
        async def bill(occurrence: Occurrence, work: UnitOfWork):
            await self._bill(occurrence, work)

    async def _bill(self, occurrence, work):
        fault = self.faults.get(occurrence.step)

        async def charge(key):
            if fault == "declined":
                raise Refused("The card was declined.")
            if fault == "bank down":
                raise NotPerformed("The bank is down.")
            self.keys.add(key)
            self.charges[occurrence.step, occurrence.due] += 1

        if fault == "bug":
            raise KeyError("price")
        if fault == "refused":
            raise Refused("The member has no plan.")
        await work.effect("charge", charge, request={})
        if fault == "bug after the charge":
            raise KeyError("address")
        if fault == "crash":
            self.stage.worker.is_dead = True
            await asyncio.Future()
        work.create({"id": f"invoice-{occurrence.due:%F}"})

    @property
    def cli(self):
        return self.stage.hotel.cli

    @property
    def services(self):
        return self.stage.hotel.services

    def days_charged(self):
        assert set(self.charges.values()) <= {1}, "A member was charged twice."
        return Counter(member for member, _ in self.charges)

    async def pass_time(self, seconds):
        """Let time pass while the app is stopped."""
        await self.stage.worker.complete(asyncio.sleep(seconds))

    async def next_day(self):
        """Let the host fire the timer at its next scheduled time, and return that time."""
        now = self.stage.clock.now()
        due = now.replace(hour=2, minute=0, second=0, microsecond=0)
        due += timedelta(days=due <= now)
        await self.pass_time((due - now).total_seconds() + 1)
        await self.stage.invoke("bill", timer_request(due))
        return due

    async def groups(self):
        await self.stage.log.export()
        ran = await self.cli("status", "--json")
        assert ran.code == bool(ran.json["groups"]), ran
        return ran.json["groups"]

    async def follow(self, group, action, **placeholders):
        """Run the group's first suggested command with this action, and let the app act on it."""
        offered = [choice["arguments"] for choice in choices(group["next_step"])]
        arguments = next(arguments for arguments in offered if action in arguments[:2])
        ran = await self.cli(*(placeholders.get(word, word) for word in with_reason(arguments)))
        assert ran.code == 0, ran
        await self.stage.wait(0)

    async def move_to_another_account(self):
        """Do what a restore does to the record."""
        record = await Record.read(self.services.runtime.stores["members"], "billing")
        record.head.account = "original.documents.azure.com"
        await record.save()


@pytest.fixture
def open_gym(azurite, tmp_path):
    @asynccontextmanager
    async def opened(members=MEMBERS, **faults):
        gym = Gym(members)
        gym.faults = faults
        async with staged(gym.app, azurite, tmp_path) as gym.stage:
            for member in members:
                await gym.services.runtime.stores["members"].commit(member, [Create("member", {})])
            await gym.stage.wait(0)
            yield gym

    return opened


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


async def test_a_declined_charge_is_lifted_and_then_retried(open_gym):
    async with open_gym(ann="declined", cy="declined") as gym:
        await gym.next_day()
        gym.faults.clear()

        for action in ("lift", "retry"):
            [group] = await gym.groups()
            assert (group["reason"], group["count"]) == ("rejected", 2)
            await gym.follow(group, action)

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
        assert (action.action, action.subject, action.outcome) == ("skip", "billing", "succeeded")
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
        [action] = await find_actions(gym.services)
        original = await originals.load(gym.services, action.originals_key, "billing")
        assert [step["partition"] for step in original["document"]["steps"]] == members
        assert (await gym.cli("audit", "show", "billing")).code == 0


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


async def test_a_late_answer_does_not_retry_a_later_failure(open_gym, tmp_path, monkeypatch):
    async with open_gym(ann="refused") as gym:
        await gym.next_day()
        loop = asyncio.get_running_loop()

        def confirmed(*_):
            Context().run(asyncio.run_coroutine_threadsafe, gym.next_day(), loop).result()
            return True

        select_azd_environment(tmp_path, gym.cli.settings)
        monkeypatch.setattr(operating, "is_interactive", lambda _: True)
        monkeypatch.setattr(operating, "confirmed", confirmed)
        ran = await run("--app", "tests.operations.endings.stage:current_app", "timers", "retry", "billing", *WHY)

        assert (ran.code, "has changed since" in ran.err) == (2, True)
        assert await find_actions(gym.services) == []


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
        request = timers.Request("billing", until=await gym.next_day())
        save, remaining = Progress.save, list(failures)

        async def failing_save(progress):
            if is_saved or not remaining:
                await save(progress)
            if remaining:
                raise remaining.pop()

        monkeypatch.setattr(Progress, "save", failing_save)
        changing = timers.change(gym.services, request, await Audit.begin(gym.services, "Why."), Risks())
        [result] = await asyncio.gather(changing, return_exceptions=True)

        assert isinstance(result, error or timers.TimerChange)
        assert [action.outcome.partition(":")[0] for action in await find_actions(gym.services)] == [outcome]
        assert len((await timers.read(gym.services, "billing")).steps()) == unfinished
