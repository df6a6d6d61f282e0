"""What docs/recipes.md prints of replay runs as it is printed."""

import io
import re
import subprocess
import sys
from pathlib import Path

from shared.operations.replay.lines import Line, LineReader

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "recipes.md").read_text()
[REPLAY] = re.findall(r"```sh\n(.*?ops\.replay.*?)```", PAGE, re.DOTALL)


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
