"""What docs/recipes.md prints of timers and replay runs as it is printed."""

import io
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from local.cosmos import Cosmos
from shared.operations.replay.lines import Line, LineReader
from shared.transports.timer import Every
from tests.clock import ManualClock
from tests.unit.test_timer import run

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "recipes.md").read_text()
[TIMERS] = re.findall(r"```python\n(# function_app.py: readings .*?)```", PAGE, re.DOTALL)
[REPLAY] = re.findall(r"```sh\n(.*?ops\.replay.*?)```", PAGE, re.DOTALL)
TOPOLOGY = '{"database": "plant", "containers": {"reports": {"partitionKeyPath": "/schedule"}}}'


@pytest.fixture
async def app(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[dict[str, Any]]:
    """The printed app, with the library of this checkout for the one that pip installs."""
    file = tmp_path / "topology.json"
    file.write_text(TOPOLOGY)
    ours = TIMERS.replace("from idempotent_consumers import", "from shared.idempotency import")
    app: dict[str, Any] = {}
    exec(compile(ours.replace("from idempotent_consumers.", "from shared."), "recipes.md", "exec"), app)  # noqa: S102
    async with Cosmos.serving(topology=file) as server:
        monkeypatch.setenv("CosmosConnection", server.connection_string)
        yield app
        await app["opened"].aclose()


async def test_an_hour_is_read_once(app: dict[str, Any]) -> None:
    """By the schedule, past due, and by hand."""
    hour = Every(timedelta(hours=1)).latest(datetime.now(UTC))
    for request in (run(hour), run(hour, past_due=True), run(hour + timedelta(days=9))):
        await app["consume"](app["HOURLY"], request)
    assert await app["REPORTS"].read("hourly", f"reading-{hour:%Y-%m-%d-%H}")


async def test_every_missed_day_is_reported(app: dict[str, Any]) -> None:
    """From the last one on; a second run finds nothing."""
    clock = ManualClock()
    daily = replace(app["DAILY"], consumer=replace(app["DAILY"].consumer, clock=clock))
    assert await app["catch_up"](daily) == 1
    clock.advance(3 * 86_400)
    days = [datetime(2026, 2, day, tzinfo=UTC) for day in (1, 2, 3)]
    assert [each.due async for each in app["days_due"](clock.now())] == days
    assert [await app["catch_up"](daily) for _ in range(2)] == [3, 0]


def test_the_command_takes_what_is_printed() -> None:
    """Every option, a line as it is shown, and all members of one."""
    told = subprocess.run(
        [sys.executable, "-m", "ops.replay", "--help"], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout
    assert set(re.findall(r"--[\w-]+", REPLAY.partition("export")[2])) <= set(re.findall(r"--[\w-]+", told))
    [line] = re.findall(r"echo '(.*)' > \w+\.jsonl", REPLAY)
    (record,) = LineReader("orders", 2**20)("orders.jsonl", io.BytesIO(line.encode()))
    assert record.deliveries
    section = PAGE.partition("A line has a")[2].partition("Messages keep")[0]
    assert set(re.findall(r"`(\w+)`", section)) == {"body", *(field.alias for field in Line.model_fields.values())}
