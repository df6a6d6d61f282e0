"""Runs handlers that share a queue under `dev`, and resubmits a message whose type had no handler."""

import json
import shutil

import pytest
from azure.data.tables import TableClient

from tests.docs.pages import ROOT
from tests.support.dev import run, running_dev
from tests.support.waiting import wait_until

APP = """
from shared.app import IdempotentApp

app = IdempotentApp(strict=True)
accounts = {"container": app.table("accounts", partition_key="/account"), "partition": "account"}


@app.on_queue("ledger", subject="Deposited", ignore=["ping"], **accounts)
def deposited(message: dict, work):
    work.create({"id": "deposit"})


@app.on_queue("ledger", subject="Withdrawn", **accounts)
async def withdrawn(message: dict, work):
    work.create({"id": "withdrawal"})
"""


@pytest.fixture
def folder(tmp_path):
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)
    with running_dev(tmp_path) as dev:
        dev.until("Ready")
        yield tmp_path


def test_send_shows_how_each_type_ends_and_an_unknown_one_can_be_resubmitted(folder):
    def send(subject, id):
        arguments = "send", "ledger", "--subject", subject, "--id", id, "--wait", "90"
        ((result,),) = run(folder, *arguments, body={"account": id})["copies"]
        return result["outcome"]

    outcomes = [send(each, each) for each in ("Deposited", "Withdrawn", "ping", "Fee")]
    assert outcomes == ["processed", "processed", "ignored", "rejected"]
    wait_until(lambda: "'Fee'" in json.dumps(run(folder, "dead-letters", "list")))

    (folder / "function_app.py").write_text(APP.replace('"Withdrawn"', '["Withdrawn", "Fee"]'))
    reloaded = iter(range(10**6))
    wait_until(lambda: send("Fee", f"probe-{next(reloaded)}") == "processed")
    run(folder, "dead-letters", "resubmit", "--all", "--why", "test")
    values = json.loads((folder / ".idempotent-consumers/settings.json").read_text())["Values"]
    with TableClient.from_connection_string(values["AzureWebJobsStorage"], "accounts") as table:
        wait_until(lambda: ("Fee", "withdrawal") in {(e["PartitionKey"], e["RowKey"]) for e in table.list_entities()})
