"""One time that waits behind a failing step is given up, while that step and the other times still run."""

import pytest

from tests.support.console import console_for

from .gym import opened_gym
from .test_timer_changes import audited, command, events


async def skip_by_command(gym, time):
    await command(gym, "skip", "--partition", "bob", "--time", time)


async def skip_in_console(gym, time):
    async with console_for(gym.services) as console:
        await console.confirm(await console.post("/timers/skip", name="billing", partition="bob", time=time))


@pytest.mark.parametrize("skip", [skip_by_command, skip_in_console])
async def test_only_the_waiting_time_is_given_up(azurite, tmp_path, skip):
    async with opened_gym(azurite, tmp_path, bob="bug") as gym:
        first, second, third = await gym.days(3)

        await skip(gym, second)
        assert f"1 later step waiting: {third}" in (await gym.cli("timers", "list")).out
        assert await audited(gym, "bob") == [f"billing/{second}/bob"]

        gym.faults.clear()
        [fourth] = await gym.days(1)
        assert gym.times_charged("bob") == [first, third, fourth]


async def test_the_history_does_not_show_a_skipped_time_between_two_others_as_waiting(azurite, tmp_path):
    async with opened_gym(azurite, tmp_path, bob="bug") as gym:
        _, *later = await gym.days(4)

        await skip_by_command(gym, later[1])

        assert [len(await events(gym, f"{time}/bob", "waiting")) for time in later] == [1, 0, 1]
