"""`dev` runs the sample without any setting of the user's, with its own host or for Core Tools."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from local.demo.duplicate_check import order_versions
from shared.operations.environment.target import DEV_SETTINGS
from tests.support.dev import ROOT, TIMEOUT_SECONDS, running_dev
from tests.support.source_folders import copy_sources
from tests.support.terminal import run_in
from tests.support.waiting import eventually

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
def shop(tmp_path):
    """The sample's app in a folder that is no clone, so that `dev` has no payment provider for it."""
    folder = tmp_path / "shop"
    folder.mkdir()
    for name in ("function_app.py", "host.json", "topology.json"):
        shutil.copy(ROOT / name, folder)
    return folder


@pytest.fixture
def clone(tmp_path, shop):
    folder = shop.rename(tmp_path / "clone")
    for name in ("idempotent_consumers.py", "Makefile"):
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


def make(clone, target):
    """Run a target with this Python, and without installing anything."""
    command = [shutil.which("make"), "-o", ".venv/.ready", f"BIN={Path(sys.executable).parent}", target]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
    return subprocess.run(command, cwd=clone, env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)  # noqa: S603


def charged_orders(clone):
    url = json.loads((clone / DEV_SETTINGS).read_text())["Values"]["PaymentsUrl"]
    with build_opener(ProxyHandler({})).open(f"{url}/_local/books", timeout=TIMEOUT_SECONDS) as response:
        return [charge["orderId"] for charge in json.load(response)["charges"]]


async def test_an_order_counts_once_and_is_charged(clone):
    send = ("send", "orders", "--id", "1001/placed", "--wait", "120")
    with running_dev(clone) as dev:
        banner = dev.until("Ready")
        assert "Missing app settings" not in banner
        assert "Skipped" not in banner

        first = await asyncio.to_thread(run_in, clone, *send, stdin=json.dumps(ORDER))
        assert "processed" in first.out
        await eventually(lambda: charged_orders(clone) == ["1001"], TIMEOUT_SECONDS)

        sent = make(clone, "send")
        assert re.findall(r"Copy \d: (\w+)", sent.stdout) == ["processed", "duplicate"], sent
        await eventually(lambda: charged_orders(clone) == ["1001", "2001"], TIMEOUT_SECONDS)

        written, after_duplicate = await order_versions(clone / DEV_SETTINGS)
        assert written == after_duplicate


@pytest.mark.parametrize("target", ["send", "console"])
def test_a_make_target_needs_dev(clone, target):
    ended = make(clone, target)
    assert ended.returncode != 0
    assert "make up" in ended.stderr


def test_make_send_does_not_fall_back_to_other_settings_after_dev_was_killed(clone):
    (clone / DEV_SETTINGS).parent.mkdir()
    (clone / DEV_SETTINGS).write_text('{"Values": {}, "Pid": 0}')
    (clone / ".azure").mkdir()
    (clone / ".azure/config.json").write_text('{"defaultEnvironment": "prod"}')

    ended = make(clone, "send")

    assert ended.returncode != 0
    assert "azd env refresh" not in ended.stderr
    assert "ServiceBusConnection" in ended.stderr


def test_func_gets_the_payment_provider_unless_the_user_names_another(clone, paste):
    with running_dev(clone, "--no-host") as dev:
        url, switch = paste(dev.until("Ready"))
        assert url.startswith("http://127.0.0.1:")
        assert switch is None

        (clone / "local.settings.json").write_text(json.dumps({"Values": {"PaymentsUrl": OWN_URL}}))
        assert paste(dev.until("Ready")) == (OWN_URL, None)


def test_func_gets_the_placeholder_until_the_user_follows_the_advice(shop, paste):
    file = shop / "local.settings.json"
    with running_dev(shop, "--no-host") as dev:
        first = dev.until("Ready")
        assert paste(first) == (PLACEHOLDER, "true")

        (shop / "saved.py").touch()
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


def test_func_gets_a_value_that_only_the_terminal_of_dev_has(shop, paste, monkeypatch):
    monkeypatch.setenv("PaymentsUrl", OWN_URL)
    with running_dev(shop, "--no-host") as dev:
        assert paste(dev.until("Ready")) == (OWN_URL, None)
        assert (shop / "local.settings.json").stat().st_mode & 0o077 == 0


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
