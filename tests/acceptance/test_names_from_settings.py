"""Runs an app whose names all come from settings under `dev`, and operates it with the commands and the console."""

import html
import json
import re
import shutil
import subprocess
from urllib.parse import urljoin

import pytest
from azure.cosmos import CosmosClient
from azure.data.tables import TableClient

from tests.app.declarations.test_setting_names import APP, SETTINGS
from tests.docs.pages import ROOT
from tests.support.dev import TIMEOUT_SECONDS, run, running_dev, sign_in, start
from tests.support.waiting import wait_until


@pytest.fixture
def folder(tmp_path):
    for file in (APP, ROOT / "host.json"):
        shutil.copy(file, tmp_path)
    return tmp_path


def linked_pages(address):
    """Yield the console's first page, and each page that is reached from it by links that contain a declared name."""
    browser, overview = sign_in(address)
    addresses = [overview]
    for each in addresses:
        with browser.open(each, timeout=TIMEOUT_SECONDS) as response:
            yield (page := response.read().decode())
        links = {urljoin(address, html.unescape(link)) for link in re.findall('href="(/[^"]*%25[^"]*)"', page)}
        addresses += sorted(links - {*addresses})[: 12 - len(addresses)]
    assert len(addresses) > 1


@pytest.fixture
def console(folder):
    """Start `dev`, and yield the address of its console."""
    (folder / "local.settings.json").write_text(json.dumps({"Values": SETTINGS | {"Leases": "leases-test"}}))
    (folder / "topology.json").write_text(json.dumps({"leaseContainer": "%Leases%"}))
    with running_dev(folder) as dev:
        yield dev.until("Ready").partition("Console ")[2].split()[0]


def test_dev_names_the_missing_settings(folder):
    with start(folder, "dev", "--free-ports", stderr=subprocess.PIPE) as process:
        error = process.communicate(timeout=TIMEOUT_SECONDS)[1]
    assert process.returncode == 1
    assert [name for name in (*SETTINGS, "local.settings.json") if name not in error] == []


def test_the_app_and_the_commands_use_the_values(folder, console):
    def send(entity, id, refuse=None):
        order = {"customer": "c", "order": id, "refuse": refuse}
        (results,) = run(folder, "send", entity, "--id", id, "--wait", "90", body=order)["copies"]
        return [each["outcome"] for each in results]

    assert send("%OrdersQueue%", "o1", refuse="count") == send("events", "o3") == ["processed"]
    assert send("orders", "o2", refuse="place") == ["rejected"]
    wait_until(lambda: "%Totals%/%Stage%" in json.dumps(run(folder, "parked", "list")))
    wait_until(lambda: "%OrdersQueue%:" in json.dumps(run(folder, "dead-letters", "list")))
    assert "%OrdersQueue%" in json.dumps(run(folder, "status"))
    pages = "".join(linked_pages(console))
    assert ("%OrdersQueue%" in pages, "%Totals%/%Stage%" in pages, "The test asked for it" in pages) == (True,) * 3

    for command, id in {"parked": "o1", "dead-letters": "o2"}.items():
        fixed = {"customer": "c", "order": id}
        report = run(folder, command, "resubmit", "--all", "--why", "test", "--body", "-", body=fixed)
        assert [result["risks"] for result in report["results"]] == [[]], report
    values = json.loads((folder / ".idempotent-consumers/settings.json").read_text())["Values"]
    with (
        CosmosClient.from_connection_string(values["CosmosConnection"]) as cosmos,
        TableClient.from_connection_string(values["AzureWebJobsStorage"], "mails") as mails,
    ):
        orders = cosmos.get_database_client("shop").get_container_client("orders-test")
        wait_until(lambda: {"o1", "o1-counted", "o2", "o2-counted"} <= {each["id"] for each in orders.read_all_items()})
        wait_until(lambda: {"o1", "o2"} <= {each["RowKey"] for each in mails.list_entities()})

    assert "from %OrdersQueue%" in json.dumps(run(folder, "explain", "o1"))
    checks = wait_until(lambda: "the last checkpoint is" in str(found := run(folder, "doctor")["checks"]) and found)
    assert [each["check"] for each in checks if each["verdict"] in ("failed", "unknown")] == ["the app is healthy"]
