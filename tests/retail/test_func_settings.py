"""Checks that the sample accepts the settings of the manual's recipes for `func start`."""

import json
import re
import subprocess
import sys

import pytest

from tests.infra.tree import INFRA, ROOT, topology
from tests.support.terminal import run_in

PAGE = (ROOT / "docs/reference/core-tools.md").read_text(encoding="utf-8")
OUTPUTS = {
    "AzureWebJobsStorage__accountName": "shop",
    "ServiceBusConnection__fullyQualifiedNamespace": "bus.example.invalid",
    "EventHubConnection__fullyQualifiedNamespace": "hubs.example.invalid",
    "CosmosConnection__accountEndpoint": "https://cosmos.example.invalid/",
}


def for_emulators(folder):
    return ROOT / "local.settings.example.json"


def for_deployed_services(folder):
    """Without a subscription, the hook asks Azure nothing, and leaves out the app's own setting like a secret."""
    (folder / "topology.json").write_text(json.dumps(topology() | {"topics": {}}))  # It would read their rules.
    hook = [sys.executable, INFRA / "hooks/local_settings.py"]
    subprocess.run(hook, cwd=folder, env={**OUTPUTS, "AZURE_ENV_NAME": "shop-dev"}, check=True)  # noqa: S603

    [copy] = re.findall(r"cp .* local\.settings\.json", PAGE)
    subprocess.run(copy.split(), cwd=folder, check=True)  # noqa: S603

    file = folder / "local.settings.json"
    settings = json.loads(file.read_text())
    settings["Values"]["PaymentsUrl"] = "https://payments.invalid"
    file.write_text(json.dumps(settings))
    return file


@pytest.mark.parametrize("recipe", [for_emulators, for_deployed_services])
def test_the_settings_are_valid_and_have_every_connection(recipe, tmp_path, monkeypatch):
    monkeypatch.setattr("shared.operations.project.readiness.requirement_problems", lambda folder: [])
    file = recipe(tmp_path)
    result = run_in(ROOT, "topology", "--predeploy", "--settings", file, "--json").json

    assert json.loads(file.read_text())["Values"]["FUNCTIONS_WORKER_RUNTIME"] == "python"
    assert result["errors"] == []
    assert [warning for warning in result["warnings"] if "connection" in warning.lower()] == []
