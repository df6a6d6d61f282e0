"""`topology` and `dev` name the routes and schedules that the Functions host would refuse or misread."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

APP = """
from shared import Occurrence
from shared.app import IdempotentApp

app = IdempotentApp(database="bank")

@app.on_timer("%Nightly%", name="nightly", catch_up=True, container=app.container("accounts", partition_key="/account"))
async def nightly(occurrence: Occurrence, work): ...
"""
CASES = pytest.mark.parametrize(("schedule", "is_error"), [("0 0 6 * * 7", True), ("0 0 22-2 * * *", False)])


@CASES
def test_topology_fails_only_for_a_function_that_cannot_run(cli, monkeypatch, schedule, is_error):
    Path("function_app.py").write_text(APP)
    monkeypatch.setenv("Nightly", schedule)
    for arguments in ([], ["--check"]):
        code, result = cli("topology", *arguments)
        assert (code, Path("topology.json").exists()) == (int(is_error), not is_error)
        assert [(each["function"], each["is_error"]) for each in result["problems"]] == [("nightly", is_error)]


@CASES
def test_dev_fails_only_for_a_function_that_cannot_run(tmp_path, schedule, is_error):
    (tmp_path / "function_app.py").write_text(APP)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "Nightly": schedule}
    command = [sys.executable, "-m", "shared.cli.dev_plan", "ops"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)  # noqa: S603
    assert done.returncode == int(is_error)
    shown = done.stderr if is_error else json.loads(done.stdout)["warnings"][-1]
    assert "nightly: The schedule '%Nightly%'" in shown
