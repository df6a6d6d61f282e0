"""Follows "Lost requests" in docs/recovery.md under `dev`.

The restore puts the container's earlier documents back while every function is disabled. So the broker keeps its
messages, as it does in Azure.
"""

import json
import re
import shlex
import shutil
import time
import urllib.request
from datetime import UTC, datetime
from typing import NamedTuple

from azure.cosmos import CosmosClient

from tests.support.dev import ROOT, TIMEOUT_SECONDS, run, running_dev
from tests.support.terminal import run_in
from tests.support.waiting import wait_until

SECTION = (ROOT / "docs/recovery.md").read_text().partition("### Lost requests")[2].partition("\n### ")[0]
[QUERY] = re.findall(r"```sql\n(.*?)```", SECTION, re.DOTALL)
EXPLAIN, EXPORT = re.findall(r"```sh\nidempotent-consumers (.*?)\n```", SECTION)
FUNCTIONS = {"transfer", "top_up", "book_interest", "credit", "relay_wallets_outbox", "sweep_outbox"}
APP = """
from datetime import timedelta
from pathlib import Path

from idempotent_consumers import Effect, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="bank")
wallets = app.container("wallets", partition_key="/walletId")
credits = app.queue("credits")
CHARGE = Effect(name="charge", keys_honoured_for=timedelta(days=1))


async def add(work: UnitOfWork, cents: int) -> int:
    balance = await work.get("balance") or {"id": "balance", "cents": 0}
    work.upsert(balance | {"cents": balance["cents"] + cents})
    return balance["cents"] + cents


@app.on_http("wallets/{wallet}/top-ups", container=wallets, partition="wallet", effects=[CHARGE])
async def top_up(request: dict, work: UnitOfWork) -> None:
    async def charge(idempotency_key: str) -> str:
        with Path(__file__).with_name("charges.txt").open("a") as file:
            print(idempotency_key, file=file)
        return f"receipt-{request['cents']}"

    await work.effect("charge", charge, request=request)
    await add(work, request["cents"])


@app.on_http("wallets/{wallet}/transfers", container=wallets, partition="wallet", publishes=[credits])
async def transfer(request: dict, work: UnitOfWork) -> None:
    left = await add(work, -request["cents"])
    work.publish(credits.message(request | {"left": left}))  # The content depends on the order of the requests.


@app.on_webhook("interest", container=wallets, partition="wallet", identity="id", verify=lambda request: True)
async def book_interest(event: dict, work: UnitOfWork) -> None:
    await add(work, event["cents"])


@app.on_queue(credits, container=wallets, partition="to")
async def credit(message: dict, work: UnitOfWork) -> None:
    await add(work, message["cents"])
"""


class Request(NamedTuple):
    path: str
    body: dict


KEPT = {"first": Request("wallets/ann/top-ups", {"cents": 500})}
LOST = {  # In the order of sending, which is not that of the keys.
    "z-credited": Request("wallets/ann/transfers", {"to": "bob", "cents": 8}),
    "m-charged": Request("wallets/ann/top-ups", {"cents": 1_000}),
    "x-webhook": Request("interest", {"id": "x-webhook", "wallet": "ann", "cents": 3}),
    "a-waiting": Request("wallets/ann/transfers", {"to": "cat", "cents": 64}),
}


class Bank:
    def __init__(self, folder, dev, container):
        self._folder = folder
        self._dev = dev
        self._container = container
        self._address = re.search(r"HTTP +(http://[\d.:]+)", dev.log.read_text())[1]

    def disable(self, functions):
        self._dev.skip_output()
        values = {f"AzureWebJobs.{name}.Disabled": "true" for name in functions}
        (self._folder / "local.settings.json").write_text(json.dumps({"Values": values}))
        self._dev.until("Reloading")
        assert set(re.findall(r"(\w+): an app setting disables it", self._dev.until("Ready"))) == set(functions)

    def send(self, key):
        path, body = (KEPT | LOST)[key]
        headers = {"Idempotency-Key": key, "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self._address}/api/{path}", json.dumps(body).encode(), headers)  # noqa: S310
        urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS).close()  # noqa: S310 - the address is that of `dev`

    def documents(self):
        return list(self._container.read_all_items())

    def balances(self):
        return {document["walletId"]: document["cents"] for document in self.documents() if document["id"] == "balance"}

    def is_outbox_empty(self):
        return all("sentAt" in document for document in self.documents() if document["id"].startswith("outbox-"))

    def charges(self):
        return (self._folder / "charges.txt").read_text().split()

    def restore(self, backup):
        for document in self.documents():
            self._container.delete_item(document, document["walletId"])
        for document in backup:
            self._container.create_item(document)

    def lost_requests(self, restore_point):
        """Run the guide's query with this app's values, and return its rows in the order of `processedAt`."""
        records = json.loads((self._folder / "topology.json").read_text())["deployment"]["keys"]
        names = ", ".join(json.dumps(name) for name, record in records.items() if "trigger" in record)
        query = re.sub(r"IN \(.*\)", f"IN ({names})", re.sub(r"\d{10}", str(restore_point), QUERY))
        rows = self._container.query_items(query, enable_cross_partition_query=True)
        return sorted(rows, key=lambda row: row["processedAt"])

    def explain(self, row):
        ran = run_in(self._folder, *shlex.split(EXPLAIN.replace("<key>", row["key"])))
        assert ran.code == 0, ran
        return ran.out

    def exported_bodies(self, restore_point):
        since = datetime.fromtimestamp(restore_point, UTC).isoformat()
        words = shlex.split(re.sub(r"(?<=--since )\S+", since, EXPORT))
        run(self._folder, *words)

        [name] = [word for word in words if word.endswith(".jsonl")]
        return [json.loads(json.loads(line)["bodyText"]) for line in (self._folder / name).read_text().splitlines()]


def test_each_lost_request_is_named_and_takes_effect_once_when_it_is_repeated(tmp_path):
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)
    # Without duplicate detection, the broker passes on a repeated credit, as it does once the window has passed.
    queues = {"credits": {"duplicateDetectionHistoryTimeWindow": None}}
    (tmp_path / "topology.json").write_text(json.dumps({"queues": queues}))
    run(tmp_path, "topology")

    with running_dev(tmp_path) as dev:
        dev.until("Ready")
        settings = json.loads((tmp_path / ".idempotent-consumers/settings.json").read_text())["Values"]
        with CosmosClient.from_connection_string(settings["CosmosConnection"]) as client:
            bank = Bank(tmp_path, dev, client.get_database_client("bank").get_container_client("wallets"))

            bank.send("first")
            backup = bank.documents()
            restore_point = max(document["_ts"] for document in backup) + 1
            wait_until(lambda: time.time() > restore_point)

            # The restore undoes the first transfer's credit. That of the second is still in the queue.
            for key in ("z-credited", "m-charged", "x-webhook"):
                bank.send(key)
            wait_until(lambda: "bob" in bank.balances() and bank.is_outbox_empty())
            bank.disable({"credit"})
            bank.send("a-waiting")
            wait_until(bank.is_outbox_empty)
            bank.disable(FUNCTIONS)

            rows = bank.lost_requests(restore_point)
            assert [row["messageId"] for row in rows] == list(LOST)

            credited, charged, _, waiting = map(bank.explain, rows)
            assert "receipt-1000" in charged
            assert "waiting" not in credited
            assert re.search(r"credits +waiting", waiting)
            assert [body["to"] for body in bank.exported_bodies(restore_point)] == ["bob", "cat"]

            bank.restore(backup)
            bank.disable(())
            wait_until(lambda: "cat" in bank.balances())
            assert bank.balances() == {"ann": 500, "cat": 64}

            for row in rows:
                bank.send(row["messageId"])
            wait_until(lambda: "bob" in bank.balances() and "duplicate delivery" in bank.explain(rows[-1]))

            assert bank.balances() == {"ann": 1_431, "bob": 8, "cat": 64}
            _, lost_charge, repeated_charge = bank.charges()
            assert repeated_charge == lost_charge
            assert run(tmp_path, "status")["groups"] == []
