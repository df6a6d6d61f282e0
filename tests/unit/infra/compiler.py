"""The Bicep CLI on the PATH."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

_NEWER_API_VERSION = "Warning BCP081"
"""An older compiler has no types for the newest API versions. The workflow's `bicep` job allows no warning at all."""


def compile_bicep(path: Path) -> dict:
    """Return the ARM template. Errors and warnings fail the test; a missing compiler skips it, except in CI."""
    if not (bicep := shutil.which("bicep")):
        (pytest.fail if os.environ.get("CI") else pytest.skip)("There is no `bicep` on the PATH.")
    ended = subprocess.run(  # noqa: S603
        [bicep, "build", "--no-restore", "--stdout", path],
        env={"DOTNET_ROLL_FORWARD": "Major", **os.environ},
        capture_output=True,
        text=True,
    )
    found = [line for line in re.findall(".* : (?:Warning|Error) .*", ended.stderr) if _NEWER_API_VERSION not in line]
    assert not found, "\n".join(found)
    assert ended.returncode == 0, ended.stderr
    return json.loads(ended.stdout)
