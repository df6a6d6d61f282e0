"""Follows "Messages that the app has published" under `dev`, on a copy from between a debit and its credit.

`dev` keeps no messages across a restart. To the restored database, that is as if the app had processed them.
"""

import json
import re
import shlex
import shutil
import sqlite3
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

from azure.cosmos import CosmosClient

from tests.support.dev import ROOT, run, running_dev
from tests.support.terminal import run_in
from tests.support.waiting import wait_until

SECTION = (ROOT / "docs/recovery.md").read_text().partition("### Messages that the app has published")[2]
EXPORT, REPLAY = re.findall(r"```sh\nidempotent-consumers (.*?)\n```", SECTION)
CONSUMERS = ("credits", "steps", "fees", "ledger")
FUNCTIONS = {"debit", "credit", "add_step", "charge_fee", "book", "mail", "relay_accounts_outbox", "sweep_outbox"}
TOPOLOGY = {
    "queues": {"fees": {"defaultMessageTimeToLive": "P1D", "deadLetterResubmissionAllowance": "P0D"}},
    "topics": {"news": {"subscriptions": {"mails": {}}}},
}
APP = """
from datetime import timedelta
from pathlib import Path

import azure.functions as func
from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="bank")
accounts = app.container("accounts", partition_key="/accountId")
DESTINATIONS = {name: app.queue(name) for name in ("credits", "steps", "fees")} | {"news": app.topic("news")}


async def append(work: UnitOfWork, entry: str) -> None:
    statement = await work.get("statement") or {"id": "statement", "entries": []}
    work.upsert(statement | {"entries": [*statement["entries"], entry]})


@app.on_queue("transfers", container=accounts, partition="account", publishes=list(DESTINATIONS.values()))
async def debit(transfer: dict, work: UnitOfWork) -> None:
    await append(work, transfer["entry"])
    for message in transfer["publishes"]:
        delay = timedelta(seconds=message.get("delay", 0))
        work.publish(DESTINATIONS[message["to"]].message(message["body"], delay=delay, **message["options"]))


@app.on_queue("credits", container=accounts, partition="account")
async def credit(message: dict, work: UnitOfWork) -> None:
    await append(work, message["entry"])


@app.on_queue("steps", container=accounts, partition="account", sessions=True)
async def add_step(message: dict, work: UnitOfWork) -> None:
    await append(work, message["entry"])


@app.on_queue("fees", container=accounts, partition="account")
async def charge_fee(message: dict, work: UnitOfWork) -> None:
    await append(work, message["entry"])


@app.on_subscription("news", "ledger", name="ledger", subject="Paid", container=accounts, partition="account")
async def book(message: dict, work: UnitOfWork) -> None:
    await append(work, message["entry"])


@app.service_bus_topic_trigger("message", "ServiceBusConnection", "news", "mails")
def mail(message: func.ServiceBusMessage) -> None:
    with Path(__file__).with_name("mails.txt").open("a") as file:
        print(message.subject, file=file)
"""


def message(to, account, entry, *, delay=0, note="", **options):
    return {"to": to, "body": {"account": account, "entry": entry, "note": note}, "delay": delay, "options": options}


def step(entry):
    return message("steps", "orders", entry, session_id="order-7")


LARGE = message("credits", "eve", "large", note="x" * 20_000)
FIRST_TRANSFER = {
    "account": "ann",
    "entry": "first debit",
    "publishes": [
        message("credits", "bob", "credit"),
        message("credits", "cat", "delayed credit", delay=2),
        message("credits", "dan", "next month", delay=30 * 86_400),
        LARGE,
        message("fees", "fay", "fee"),
        message("news", "books", "paid", subject="Paid"),
        message("news", "books", "advertised", subject="Advertised"),
        step("open"),
        step("fill"),
    ],
}
LATER_TRANSFER = {"account": "ann", "entry": "later debit", "publishes": [step("pay")]}


class Bank:
    def __init__(self, folder):
        self.folder = folder
        self._exports = 0

    def disable(self, functions):
        values = {f"AzureWebJobs.{name}.Disabled": "true" for name in functions}
        (self.folder / "local.settings.json").write_text(json.dumps({"Values": values}))

    @contextmanager
    def running(self, data, *, without):
        self.disable(without)
        with running_dev(self.folder, "--data", data) as dev:
            assert set(re.findall(r"(\w+): an app setting disables it", dev.until("Ready"))) == without

            settings = json.loads((self.folder / ".idempotent-consumers/settings.json").read_text())["Values"]
            with CosmosClient.from_connection_string(settings["CosmosConnection"]) as client:
                self.container = client.get_database_client("bank").get_container_client("accounts")
                yield

    def documents(self, prefix):
        return [document for document in self.container.read_all_items() if document["id"].startswith(prefix)]

    def statements(self):
        return {document["accountId"]: document["entries"] for document in self.documents("statement")}

    def is_outbox_empty(self):
        return all("sentAt" in document for document in self.documents("outbox-"))

    def mails(self):
        file = self.folder / "mails.txt"
        return sorted(file.read_text().split()) if file.exists() else []

    def back_up(self, data, to):
        (self.folder / to).mkdir()
        with (
            closing(sqlite3.connect(self.folder / data / "cosmos.sqlite")) as source,
            closing(sqlite3.connect(self.folder / to / "cosmos.sqlite")) as copy,
        ):
            source.backup(copy)

    def age_the_fee(self, age):
        """Leave the documents as they are once the fee's marker has expired."""
        [sent] = [document for document in self.documents("outbox-") if document["destination"] == "fees"]
        times = {name: (datetime.fromisoformat(sent[name]) - age).isoformat() for name in ("stagedAt", "sentAt")}
        self.container.upsert_item(sent | times)

        [marker] = [document for document in self.documents("marker-") if document["accountId"] == "fay"]
        assert marker["ttl"] < age.total_seconds()
        self.container.delete_item(marker, "fay")

    def follow(self, command, consumer):
        """Run a command of the guide for this consumer, with the latest export's file."""
        since = f"{datetime.now(UTC) - timedelta(days=3):%Y-%m-%dT%H:%M:%SZ}"
        command = command.replace("credits.jsonl", self.file.name).replace("credits", consumer)
        return run_in(self.folder, *shlex.split(re.sub(r"(?<=--since )\S+", since, command)), "--json")

    def export(self, consumer):
        self._exports += 1
        self.file = self.folder / f"export-{self._exports}.jsonl"
        return self.follow(EXPORT, consumer)

    def export_and_replay(self):
        """Return how many messages each consumer has processed."""
        processed = {}
        for consumer in CONSUMERS:
            self.export(consumer)
            processed[consumer] = self.follow(REPLAY, consumer).json["processed"]
        return processed


def test_nothing_is_lost_doubled_or_reordered(tmp_path):
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)
    (tmp_path / "topology.json").write_text(json.dumps(TOPOLOGY))
    bank = Bank(tmp_path)

    # At the restore point, the fee is charged and the mails are sent. The other messages are in their queues.
    with bank.running("live", without={"credit", "add_step", "book"}):
        run(tmp_path, "send", "transfers", "--id", "t1", "--wait", "0", body=FIRST_TRANSFER)
        wait_until(lambda: "fay" in bank.statements() and len(bank.mails()) == 2 and bank.is_outbox_empty())
        bank.back_up("live", to="restored")

    with bank.running("restored", without=FUNCTIONS):
        assert bank.statements() == {"ann": ["first debit"], "fay": ["fee"]}
        bank.age_the_fee(timedelta(days=2))
        run(tmp_path, "send", "steps", "--session", "order-7", "--wait", "0", body=step("close")["body"])

        # Once the delayed credit is due, the export has three. The large one is named, and leads to its transfer.
        exported = wait_until(lambda: (ran := bank.export("credits")).json["count"] == 3 and ran)
        [named] = exported.json["without_body"]
        assert exported.code == 1
        assert " t1" in run_in(tmp_path, "explain", named["message_id"]).out

        lines = bank.file.read_text().splitlines()
        lines[named["line"] - 1] = json.dumps(json.loads(lines[named["line"] - 1]) | {"body": LARGE["body"]})
        bank.file.write_text("\n".join(lines))
        assert bank.follow(REPLAY, "credits").json["processed"] == 3

        assert bank.export("fees").code == 0
        assert [failure["reason"] for failure in bank.follow(REPLAY, "fees").json["failures"]] == ["TooOld"]
        assert bank.export_and_replay() == {"credits": 0, "steps": 2, "fees": 0, "ledger": 1}

        # The archive has a transfer from after the restore point, whose step comes before the one that is waiting.
        archive = {"t1": FIRST_TRANSFER, "t2": LATER_TRANSFER}
        now = datetime.now(UTC).isoformat()
        entries = [{"messageId": id, "body": body, "enqueuedAt": now} for id, body in archive.items()]
        (tmp_path / "archive.json").write_text(json.dumps(entries))
        run(tmp_path, "replay", "transfers", "archive.json", "--why", "Lost in the restore.")
        assert not bank.is_outbox_empty()
        assert bank.export_and_replay() == {"credits": 0, "steps": 1, "fees": 0, "ledger": 0}
        assert bank.export_and_replay() == dict.fromkeys(CONSUMERS, 0)

        # A last message in the session shows that the app has also handled the relay's copy of that step.
        bank.disable(())
        wait_until(bank.is_outbox_empty)
        run(tmp_path, "send", "steps", "--session", "order-7", "--wait", "0", body=step("archive")["body"])
        wait_until(lambda: "archive" in bank.statements()["orders"])

        assert bank.statements() == {
            "ann": ["first debit", "later debit"],
            "bob": ["credit"],
            "cat": ["delayed credit"],
            "eve": ["large"],
            "fay": ["fee"],
            "books": ["paid"],
            "orders": ["open", "fill", "pay", "close", "archive"],
        }
        assert bank.mails() == ["Advertised", "Paid"]
        assert run(tmp_path, "status")["groups"] == []
