"""In a real browser, a timer's buttons change the times that their page shows, and keep what was typed."""

from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from shared.console.server import serving
from shared.operations.audit.trail import find_actions
from shared.operations.stuck_work.timers import time_text
from tests.operations.endings.stage import MINUTE
from tests.operations.stuck_work.gym import opened_gym
from tests.support.browser import CHROMIUM, browser

from .test_console_browser import click, confirm

pytestmark = pytest.mark.skipif(not CHROMIUM, reason="No browser is installed: apt install chromium")


@pytest.fixture
def open_page(azurite, tmp_path):
    @asynccontextmanager
    async def opened(*members, **faults):
        async with (
            opened_gym(azurite, tmp_path, *members, **faults) as gym,
            serving(gym.services, tmp_path) as url,
            browser(tmp_path / "profile") as page,
        ):
            await page.emulates(1280)
            await page.goes_to(url)
            await page.shows("Throughput")
            yield gym, page

    return opened


async def open_timers(page):
    await page.until("(document.querySelector('header a[href$=timers]').click(), true)")
    await page.shows("Give up the times until")


async def press_in_row(page, time, button, then):
    row = f"[...document.querySelectorAll('tbody tr')].find(row => row.querySelector('[name=time]').value == {time!r})"
    await page.until(f"({row}.querySelector('[formaction$={button}]').click(), true)")
    await page.shows(then)


async def toggle_risk(page):
    await page.until("(document.querySelector('[name=accept]').click(), true)")


async def test_a_rows_buttons_change_only_its_time(open_page):
    async with open_page(ann="refused") as (gym, page):
        first, second, third = await gym.days(3)
        gym.faults.clear()

        for time, button, outcome in ((second, "skip", "Given up"), (third, "retry", "Queued to run")):
            await open_timers(page)
            await press_in_row(page, time, button, f"billing/{time}/ann")
            await confirm(page, "Checked.", f"{outcome}: 1 unfinished step")
        await gym.stage.wait(0)

        assert await gym.listed() == [("ann", first)]
        assert gym.times_charged("ann") == [third]


async def test_a_skip_shows_the_times_behind_a_step_and_asks_again_if_they_change(open_page):
    async with open_page(bob="bug") as (gym, page):
        first, second, third = await gym.days(3)
        until = time_text(gym.stage.clock.now() + timedelta(days=1))
        await open_timers(page)
        await page.shows(f"2 later steps waiting: {second} to {third}")

        await page.writes("partition", "bob")
        await page.writes("until", "tomorrow")
        await click(page, "Skip…", "is not a time")
        assert (await page.reads("until"), await page.reads("partition")) == ("tomorrow", "bob")
        await page.writes("until", until)
        await click(page, "Skip…", f"billing/{second}..{third}/bob")

        [fourth] = await gym.days(1)
        await confirm(page, "He has left.", f"billing/{second}..{fourth}/bob")
        assert (await page.reads("why"), await find_actions(gym.services)) == ("He has left.", [])
        await click(page, "Confirm", "Given up: 1 unfinished step (1 failing). 3 later steps")

        subjects = [action.subject for action in await find_actions(gym.services)]
        assert subjects == [f"billing/{first}/bob", f"billing/{second}..{fourth}/bob"]


async def test_a_step_with_a_call_is_skipped_only_while_its_risk_is_ticked(open_page):
    async with open_page(bob="bug after the charge") as (gym, page):
        [due] = await gym.days(1)
        await open_timers(page)
        await press_in_row(page, due, "skip", "Accept the risk started-step")

        await toggle_risk(page)
        await click(page, "Preview again", "Would be given up")
        await toggle_risk(page)
        await confirm(page, "Refunded.", "The ticked risks differ")
        assert await gym.listed() == [("bob", due)]

        await toggle_risk(page)
        await click(page, "Preview again", "Would be given up")
        await click(page, "Confirm", "Given up")
        [action] = await find_actions(gym.services)
        assert (action.why, action.parameters["accepted_risks"]) == ("Refunded.", ["started-step"])


async def test_a_step_that_starts_after_its_preview_is_not_skipped(open_page):
    async with open_page(bob="bug") as (gym, page):
        [due] = await gym.days(1)
        await open_timers(page)
        await press_in_row(page, due, "skip", "Would be given up")

        gym.faults.clear()
        gym.meanwhile = lambda: confirm(page, "Checked.", "Accept the risk started-step")
        await gym.stage.wait(10 * MINUTE)

        await page.shows("Accept the risk started-step")
        assert (gym.times_charged("bob"), await find_actions(gym.services)) == ([due], [])


async def test_retry_charges_a_card_that_was_declined(open_page):
    async with open_page(cy="declined") as (gym, page):
        [due] = await gym.days(1)
        gym.faults.clear()

        await open_timers(page)
        await press_in_row(page, due, "retry", "lifts the stored refusal")
        await confirm(page, "New card.", "Queued to run")
        await gym.stage.wait(0)

        assert gym.times_charged("cy") == [due]


async def test_retry_all_covers_the_steps_that_the_app_is_retrying(open_page):
    members = [f"member-{number:03}" for number in range(121)]
    async with open_page(members, **dict.fromkeys(members, "bug")) as (gym, page):
        await gym.next_day()

        async def retry_all():
            await open_timers(page)
            await page.shows("121 unfinished steps")
            await page.shows("It is being retried")
            assert await page.until("document.querySelector('.primary').getBoundingClientRect().bottom < innerHeight")
            await click(page, "Retry all", "Would be queued to run: 121 unfinished steps")
            await page.shows("121 \N{MULTIPLICATION SIGN}")
            await confirm(page, "Fixed.", "Queued to run: 121 unfinished steps")

        gym.faults.clear()
        gym.meanwhile = retry_all
        await gym.stage.wait(10 * MINUTE)

        assert len(await find_actions(gym.services)) == 121
        assert gym.days_charged() == dict.fromkeys(members, 1)
