import asyncio
import io

import pytest

from local.demo import progress
from local.demo.progress import ERASE_LINE, Progress, counted


@pytest.mark.parametrize(
    ("is_terminal", "expected"),
    [(False, "1 sent\n2 sent\nkilled\n"), (True, ERASE_LINE.join(["", "1 sent", "1 sent", "2 sent", "killed\n", ""]))],
)
async def test_a_terminal_overwrites_the_status_and_a_log_gets_its_changes(is_terminal, expected, monkeypatch):
    monkeypatch.setattr(progress, "TERMINAL_REFRESH_SECONDS", 0)
    monkeypatch.setattr(progress, "LOG_REFRESH_SECONDS", 0)
    stream = io.StringIO()
    stream.isatty = lambda: is_terminal
    lines = ["1 sent", "1 sent", "2 sent"]
    all_shown = asyncio.Event()

    async def status():
        if not lines:
            all_shown.set()
            await asyncio.Event().wait()
        return lines.pop(0)

    output = Progress(stream)
    async with output.showing(status):
        await all_shown.wait()
        output.say("killed")
    assert stream.getvalue() == expected


def test_only_one_is_singular():
    assert [counted(0, "kill"), counted(1, "crash", "es"), counted(2, "crash", "es")] == [
        "0 kills",
        "1 crash",
        "2 crashes",
    ]
