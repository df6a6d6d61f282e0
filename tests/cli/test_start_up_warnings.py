"""The host discards warnings from the import, so the commands must show them."""

import json
import os
import subprocess
import sys

import pytest

from local.stack.launcher import ROOT
from tests.support.dev import TIMEOUT_SECONDS, running_dev, start
from tests.support.terminal import run_in
from tests.support.traps import APP, WARNINGS, counts_in


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "function_app.py").write_text(APP)
    (tmp_path / "host.json").write_text('{"version": "2.0"}')
    return tmp_path


@pytest.mark.parametrize("options", [[], ["--predeploy"]], ids=str)
def test_topology_shows_each_warning_once(folder, options):
    with start(folder, "topology", *options, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        output, _ = process.communicate(timeout=TIMEOUT_SECONDS)
    assert counts_in(output) == dict.fromkeys(WARNINGS, 1)


def test_topology_shows_them_for_an_app_that_it_does_not_index(folder):
    """A plain `FunctionApp` generates a blueprint's functions at once, but an `IdempotentApp` waits for the worker."""
    source = APP.replace("func.FunctionApp()", "IdempotentApp()").replace(
        "import IdempotentBlueprint", "import IdempotentApp, IdempotentBlueprint"
    )
    (folder / "function_app.py").write_text(source)

    with start(folder, "topology", stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        output, _ = process.communicate(timeout=TIMEOUT_SECONDS)
    assert (output.count("A decorator above"), output.count("for_each= selects")) == (1, 1)


@pytest.mark.parametrize("project", ["the sample", "the starter"])
def test_the_projects_own_apps_get_no_warning(tmp_path, project):
    assert run_in(tmp_path, "init", "shop").code == 0
    plan = subprocess.run(
        [sys.executable, "-m", "shared.cli.dev_plan", "idempotent-consumers", "--no-host"],
        cwd=ROOT if project == "the sample" else tmp_path / "shop",
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    assert json.loads(plan.stdout)["warnings"] == []


@pytest.mark.parametrize("options", [[], ["--no-host"]], ids=str)
def test_dev_shows_each_warning_once(folder, options):
    with running_dev(folder, *options) as dev:
        dev.until("(?s)(?=.*Ready)(?=.*A decorator above)")  # The worker's warnings can follow "Ready".
    assert counts_in(dev.log.read_text()) == dict.fromkeys(WARNINGS, 1)
