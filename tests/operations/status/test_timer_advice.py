"""The commands that `status` suggests for a timer give up only their own steps, and name any risk."""

from contextlib import asynccontextmanager
from functools import partial

import pytest

from shared.idempotency import Create, Effect, Occurrence, UnitOfWork
from shared.operations.stuck_work import timers
from tests.support.console import console_for
from tests.support.terminal import choices

from ..endings.stage import DAY, MINUTE, staged
from ..endings.triggers import timer_request
from ..stuck_work.gym import Gym, opened_gym


@pytest.fixture
def open_gym(azurite, tmp_path):
    return partial(opened_gym, azurite, tmp_path)


def actions(item):
    return [choice["arguments"][:2] for choice in choices(item["next_step"])]


def skip_of(groups, reason):
    [group] = [group for group in groups if group["reason"] == reason]
    return next(choice["arguments"] for choice in choices(group["next_step"]) if "skip" in choice["arguments"])


@pytest.mark.parametrize(
    ("failing", "has_begun_everywhere", "option"),
    [(["ann", "bob"], True, "--until"), (["ann", "bob"], False, "--time"), (["ann"], True, "--time")],
)
async def test_one_skip_covers_several_steps_only_if_their_time_has_begun_in_every_partition(
    open_gym, failing, has_begun_everywhere, option
):
    async with open_gym(**dict.fromkeys(failing, "refused")) as gym:
        due = await gym.next_day()
        if not has_begun_everywhere:
            progress = await timers.read(gym.services, "billing")
            progress.record.head.cursor.next = due
            progress.record.head.cursor.after = "bob"
            await progress.save()

        assert option in skip_of(await gym.groups(), "rejected")


@pytest.mark.parametrize(("fault", "is_risk"), [("bug", False), ("bug after the charge", True)])
async def test_the_skip_for_a_stalled_timer_accepts_a_started_step_only_after_a_call(open_gym, fault, is_risk):
    async with open_gym(bob=fault) as gym:
        await gym.next_day()
        await gym.pass_time(3 * DAY)

        assert ("started-step" in skip_of(await gym.groups(), "stalled")) is is_risk


async def test_the_skip_for_a_slow_timer_accepts_a_started_step_even_between_two_runs(open_gym):
    async with open_gym() as gym:
        await gym.pass_time(3 * DAY)
        progress = await timers.read(gym.services, "billing")
        progress.record.head.worked_at = progress.now
        await progress.save()

        groups = await gym.groups()

        assert [group["reason"] for group in groups] == ["behind"]
        assert "started-step" in skip_of(groups, "behind")


async def test_the_skip_for_a_failing_step_accepts_a_started_step_during_its_retry(open_gym):
    async with open_gym(["bob"], bob="bug") as gym:
        skips = []

        async def look():
            skips.append(skip_of(await gym.groups(), "failing"))

        await gym.next_day()
        await look()
        gym.meanwhile = look
        await gym.stage.wait(10 * MINUTE)

        assert ["started-step" in skip for skip in skips] == [False, True]


async def test_a_failing_step_without_a_call_stays_listed_and_the_console_offers_no_repair(open_gym):
    async with open_gym(bob="bank down") as gym, console_for(gym.services) as console:
        await gym.next_day()
        await gym.pass_time(5 * MINUTE)

        [item] = (await gym.cli.json("effects", "list", code=1))["items"]

        assert actions(item) == [["status"]]
        assert "/effects/close" not in await console.get("/effects")


@pytest.fixture
def two_timers(azurite, tmp_path):
    """`billing` has a bug, and `fees` has a call in doubt. Their steps have the same message id."""

    @asynccontextmanager
    async def opened():
        gym = Gym(["bob"])
        gym.faults["bob"] = "bug"
        options = {"container": gym.app.container("members", partition_key="/member"), "for_each": {"id": "member"}}

        async def time_out(key):
            raise TimeoutError

        @gym.app.on_timer("0 0 2 * * *", name="fees", effects=[Effect(name="fee")], **options)
        async def collect(occurrence: Occurrence, work: UnitOfWork):
            await work.effect("fee", time_out, request={})

        async with staged(gym.app, azurite, tmp_path) as gym.stage:
            await gym.services.runtime.stores["members"].commit("bob", [Create("member", {})])
            await gym.stage.wait(0)
            await gym.stage.invoke("collect", timer_request(await gym.next_day()))
            await gym.stage.wait(10 * MINUTE)
            yield gym

    return opened


async def test_a_call_in_doubt_is_listed_in_place_of_its_own_timers_step(two_timers):
    async with two_timers() as gym:
        groups = {(group["command"], group["owner"]): group for group in await gym.groups()}
        without_calls = (await gym.cli.json("status", "--without", "effects", code=1))["groups"]

        assert groups.keys() == {("timers", "billing"), ("effects", "fees")}
        assert ["effects", "resolve"] in actions(groups["effects", "fees"])
        assert {group["owner"] for group in without_calls} == {"billing", "fees"}


@pytest.mark.parametrize(("fault", "lifts"), [("declined", True), ("bug after the charge", False), (None, False)])
async def test_explain_offers_to_lift_only_a_declined_call(open_gym, fault, lifts):
    async with open_gym(bob=fault) as gym:
        await gym.next_day()

        steps = (await gym.cli.json("explain", "bob"))["next_steps"]

        assert any("lift" in step["arguments"] for step in steps) is lifts


async def test_explain_finds_a_time_that_waits_behind_a_step_but_not_a_future_one(open_gym):
    async with open_gym(["bob"], bob="bug") as gym:
        _, waiting = await gym.days(2)

        ids = "bob", f"{waiting}/bob", "2100-01-01T02:00:00Z/bob"

        assert [(await gym.cli("explain", id)).code for id in ids] == [0, 0, 1]
