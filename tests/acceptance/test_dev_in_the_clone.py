"""`dev` runs the sample without any setting of the user's, with its own host or for Core Tools."""

import json
import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support.dev import ROOT, TIMEOUT_SECONDS, running_dev
from tests.support.source_folders import copy_sources
from tests.support.terminal import run_in

ORDER = {
    "orderId": "1001",
    "customerId": "c1",
    "currency": "EUR",
    "placedAt": "2026-01-01T00:00:00Z",
    "lines": [{"sku": "a", "quantity": 1, "unitPrice": "5.00"}],
}
SWITCH = "AzureWebJobs.charge_payment.Disabled"
PLACEHOLDER = "https://payments.invalid"
OWN_URL = "https://mine.invalid"


@pytest.fixture
def clone(tmp_path):
    folder = tmp_path / "clone"
    folder.mkdir()
    for name in ("function_app.py", "idempotent_consumers.py", "host.json", "topology.json"):
        shutil.copy(ROOT / name, folder)
    for name in ("shared", "local"):
        copy_sources(ROOT / name, folder / name, without=(".*", "node_modules"))
    (folder / "local/azurite/node_modules").symlink_to(ROOT / "local/azurite/node_modules")
    return folder


@pytest.fixture
def paste(tmp_path):
    """Run the `func start` line in some output, and return the payment settings that `func` finds."""
    (tmp_path / "func").write_text("#!/bin/sh\ncat local.settings.json\n")
    (tmp_path / "func").chmod(0o755)

    def run(output):
        [line] = re.findall(r"cd .* func start", output)
        environment = {"PATH": f"{tmp_path}:{os.defpath}"}
        file = subprocess.check_output(line, shell=True, env=environment, timeout=TIMEOUT_SECONDS)  # noqa: S602
        values = json.loads(file)["Values"]
        return values.get("PaymentsUrl"), values.get(SWITCH)

    return run


def test_an_order_counts_once(clone):
    send = ("send", "orders", "--id", "1001/placed", "--wait", "120")
    with running_dev(clone) as dev:
        banner = dev.until("Ready")
        assert "Missing app settings" not in banner
        assert re.search(r"Skipped +charge_payment", banner)

        assert "processed" in run_in(clone, *send, stdin=json.dumps(ORDER)).out
        assert "duplicate" in run_in(clone, *send, "--bypass-detection", stdin=json.dumps(ORDER)).out


def test_func_gets_the_placeholder_until_the_user_follows_the_advice(clone, paste):
    file = clone / "local.settings.json"
    with running_dev(clone, "--no-host") as dev:
        first = dev.until("Ready")
        assert paste(first) == (PLACEHOLDER, "true")

        (clone / "saved.py").touch()
        dev.until("Ready")
        assert paste(first) == (PLACEHOLDER, "true")

        file.write_text(file.read_text().replace(PLACEHOLDER, OWN_URL))
        edited = dev.until("Ready")
        assert paste(edited) == (OWN_URL, "true")

        [named] = re.findall(r'delete the line (".+")', edited)
        file.write_text("\n".join(line for line in file.read_text().splitlines() if named not in line))
        dev.until("Ready")
        assert paste(edited) == (OWN_URL, None)

        file.write_text("{}")
        assert paste(dev.until("Ready")) == (PLACEHOLDER, "true")


def test_func_gets_a_value_that_only_the_terminal_of_dev_has(clone, paste, monkeypatch):
    monkeypatch.setenv("PaymentsUrl", OWN_URL)
    with running_dev(clone, "--no-host") as dev:
        assert paste(dev.until("Ready")) == (OWN_URL, None)
        assert (clone / "local.settings.json").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    ("imported", "is_installed", "is_clone", "warns"),
    [
        ("idempotent_consumers", True, True, True),
        ("idempotent_consumers", False, True, False),
        ("idempotent_consumers", True, False, False),
        ("shared", True, True, False),
    ],
)
def test_a_second_copy_that_func_would_load_is_named(clone, tmp_path, imported, is_installed, is_clone, warns):
    installed = tmp_path / "site-packages/idempotent_consumers"
    if is_installed:
        copy_sources(clone / "shared", installed)
    folder = clone if is_clone else tmp_path
    (folder / "function_app.py").write_text(f"import {imported}, azure.functions as func\napp = func.FunctionApp()")

    library = "shared" if is_clone else "idempotent_consumers"
    command = [sys.executable, "-m", f"{library}.cli.dev_plan", "idempotent-consumers", "--no-host"]
    environment = os.environ | {"PYTHONPATH": str(installed.parent)}
    plan = subprocess.check_output(command, cwd=folder, env=environment, timeout=TIMEOUT_SECONDS)  # noqa: S603

    named = re.findall(r"second copy of the library from (.+?),", str(json.loads(plan)["warnings"]))
    assert named == ([str(installed)] if warns else [])
