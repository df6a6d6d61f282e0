"""The host discards warnings from the import, so the commands must show them."""

import subprocess

import pytest

from tests.support.dev import TIMEOUT_SECONDS, running_dev, start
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


@pytest.mark.parametrize("options", [[], ["--no-host"]], ids=str)
def test_dev_shows_each_warning_once(folder, options):
    with running_dev(folder, *options) as dev:
        dev.until("(?s)(?=.*Ready)(?=.*A decorator above)")  # The worker's warnings can follow "Ready".
    assert counts_in(dev.log.read_text()) == dict.fromkeys(WARNINGS, 1)
