"""Follows "Restoring to an earlier time" with the real hooks, templates, worker and commands, and two databases.

The stand-ins accept only keys, so each address that the templates or the hooks write is replaced with the connection
string of the stand-in that it names.
"""

import json
import re
import shutil
import sqlite3
import sys
from contextlib import AsyncExitStack, closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import aiohttp
import pytest
from azure.cosmos import CosmosClient
from azure.servicebus import ServiceBusClient, ServiceBusMessage
from azure.storage.queue import QueueClient, TextBase64EncodePolicy

from local.stack.azurite import start_azurite
from local.stack.cosmos import start_cosmos
from local.stack.host import start_host
from local.stack.launcher import Launcher
from local.stack.service_bus import start_service_bus
from tests.infra.compiler import compile_bicep
from tests.infra.conftest import VERSION
from tests.infra.resource_manager import serving
from tests.infra.tree import INFRA, ROOT
from tests.support.replay_entries import dated
from tests.support.restore_script import SCRIPT, keys_query
from tests.support.source_folders import copy_sources
from tests.support.templates import escaped
from tests.support.waiting import eventually

from .test_deployments import Machine, install

PAGE = (ROOT / "docs/recovery.md").read_text()
RESTORE, COPY_ROLES, SWITCH, FIND_KEYS, FREE_KEYS, EXPORT, REPLAY_EXPORT = re.findall(
    r"```sh\n(.*?)```", PAGE.partition("### Switching to the restored account")[2], re.DOTALL
)
ENTRY = re.search(r'```json\n("Cosmos.*?)```', PAGE, re.DOTALL)[1]
ORDERS = re.search(r'"orders.jsonl"\n(.*?)```', PAGE, re.DOTALL)[1]
REPLAY = re.search(r"idempotent-consumers replay .* --journal .*", PAGE)[0]
DOCTOR, STATUS = re.findall(r"`(idempotent-consumers \w+)`", PAGE.partition("## Restoring")[2].partition("###")[0])
STATUS += " --without logs"  # The stand-ins include no Application Insights.
RESTORED = "https://shop-restored.documents.azure.com:443/"
ENDPOINT = "CosmosConnection__accountEndpoint"
SECONDS = 120

AZ = f"""#!/bin/sh
case "$*" in
  "cosmosdb restore "*" --target-database-account-name shop-restored "*) ;;
  "cosmosdb show "*" --name shop-restored --query documentEndpoint "*) echo {RESTORED} ;;
  "cosmosdb sql role assignment list "*) cat roles.tsv ;;
  "cosmosdb sql role assignment create "*) echo "$*" >> assigned.txt ;;
  "extension add --name application-insights") touch extension ;;
  "monitor app-insights query "*) [ -e extension ] || echo "Install the extension? (Y/n)"; cat rows.tsv ;;
  *) exit 2 ;;
esac
"""
APP = """
from pathlib import Path

import azure.functions as func
from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
customers = app.container("customers", partition_key="/customerId")
keys = app.container("keys", partition_key="/id")
receipts = app.queue("receipts")


@app.on_queue("orders", container=customers, partition="customer_id", publishes=[receipts])
async def add_order(order: dict, work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order["cents"]})
    work.publish(receipts.message(order))


@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
def on_invoice(message: func.QueueMessage) -> None:
    send_mail(message.get_body().decode())
    send_invoice(message.get_body().decode())


@app.once("send-invoice", identity=lambda invoice: invoice, fingerprint="content", in_doubt="repeat")
def send_invoice(invoice: str) -> None:
    with Path(__file__).with_name("ledger.txt").open("a") as file:
        print(invoice, file=file)


@app.once("send-mail", identity=lambda invoice: invoice, container=keys, fingerprint="content", in_doubt="repeat")
def send_mail(invoice: str) -> None:
    with Path(__file__).with_name("mails.txt").open("a") as file:
        print(invoice, file=file)
"""
TRANSFERS_APP = """
import os
from datetime import timedelta

from idempotent_consumers import Refused, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
customers = app.container("customers", partition_key="/customerId")
credits = app.queue("credits")


async def add(cents: int, work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + cents})


@app.on_queue("transfers", container=customers, partition="payer", publishes=[credits])
async def debit(transfer: dict, work: UnitOfWork) -> None:
    await add(-transfer["cents"], work)
    work.publish(credits.message(transfer, delay=timedelta(seconds=transfer.get("delay", 0))))


@app.on_queue(credits, container=customers, partition="payee")
async def credit(transfer: dict, work: UnitOfWork) -> None:
    if transfer["payee"] == os.environ.get("FROZEN"):
        raise Refused("The account is frozen.")
    await add(transfer["cents"], work)
"""
TRANSFERS = {
    "finished": {"payer": "ann", "payee": "bob", "cents": 1},
    "dead-lettered": {"payer": "ann", "payee": "cat", "cents": 20},
    "delayed": {"payer": "ann", "payee": "dan", "cents": 300, "delay": 1},
    "queued": {"payer": "ann", "payee": "eve", "cents": 4000},
    "later": {"payer": "ann", "payee": "fay", "cents": 50000},
}
"""The transfers by message id, which says what has become of the credit at the restore point."""

STEPS_APP = """
import os

from idempotent_consumers import Refused, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
customers = app.container("customers", partition_key="/customerId")


@app.on_queue("steps", container=customers, partition="customer_id", sessions=True)
async def add_step(step: dict, work: UnitOfWork) -> None:
    if os.environ.get("IS_BROKEN"):
        raise Refused("No tariff.")
    order = await work.get("order") or {"id": "order", "steps": []}
    work.upsert(order | {"steps": [*order["steps"], step["number"]]})
"""


class Shop:
    """A provisioned project, and the stand-ins for its resources."""

    def __init__(self, machine, launcher):
        self.machine, self.launcher, self.folder = machine, launcher, machine.folder
        self._template = compile_bicep(INFRA / "main.bicep")
        self.connections = {}
        """The connection string for each address."""

    async def start_account(self, address, file):
        account = await start_cosmos(self.launcher, 0, self.folder / "topology.json", file)
        self.connections[address] = account.connection_string
        return account

    async def start_services(self, file):
        """Start the provisioned broker, storage and database, and return the database."""
        settings = self.machine.app_settings
        self.bus = await start_service_bus(self.launcher, 0, 0, self.folder / "topology.json")
        storage = await start_azurite(self.launcher, (0, 0, 0))
        self.connections[settings["ServiceBusConnection__fullyQualifiedNamespace"]] = self.bus.connection_string
        self.connections[settings["AzureWebJobsStorage__accountName"]] = storage.connection_string
        return await self.start_account(settings[ENDPOINT], file)

    def local(self, settings):
        """Return only the connections of these settings, so that nothing else leads away from this machine."""
        values = {"FUNCTIONS_WORKER_RUNTIME": "python"}
        for name, value in settings.items():
            if value in self.connections:
                values |= {name: "", name.partition("__")[0]: self.connections[value]}
        return values

    def connection(self, name):
        return self.local(self.machine.app_settings)[name]

    async def start(self, **settings):
        settings["PYTHONPATH"] = str(ROOT)
        await start_host(self.launcher, 0, self.folder, self.local(self.machine.app_settings) | settings)

    async def stop(self):
        await self.launcher.stop("host")

    def provision(self):
        topology = json.loads((self.folder / "topology.json").read_text())
        # This saves compiling the templates again.
        variables = self._template["variables"] | {"topology": escaped(topology)}
        deployment = self.machine.provision(self._template | {"variables": variables})
        self.written = self.machine.settings
        return deployment

    def follow(self, commands, code=0):
        """Run the guide's commands with the settings file that the hook wrote last."""
        content = {"DeployedValues": True, "Values": self.local(self.written["Values"])}
        (self.folder / ".azure/dev/settings.json").write_text(json.dumps(content))
        commands = commands.replace("<new account>", "shop-restored").replace("<environment>", "dev")
        return self.machine.run("sh", "-c", commands, code=code)

    def switch_account(self):
        """Point the app and the commands at the restored account, as the guide does."""
        topology = json.loads((self.folder / "topology.json").read_text())
        topology["deployment"]["appSettings"] = json.loads(f"{{{ENTRY}}}")
        (self.folder / "topology.json").write_text(json.dumps(topology))

        set_variable, provision = SWITCH.rsplit("&&", 1)
        assert provision.strip() == "azd provision"
        self.follow(set_variable)
        self.provision()

    def replay(self, consumer, bodies, **fields):
        """Replay messages, which are given by their ids."""
        entries = [dated({"messageId": id, "body": body, **fields}) for id, body in bodies.items()]
        (self.folder / "entries.json").write_text(json.dumps(entries))
        self.follow(f"idempotent-consumers replay {consumer} entries.json --why Restored.")

    def send_order(self, line):
        entry = json.loads(line)
        self.send("orders", entry["messageId"], entry["body"])

    def send(self, queue, id, body, **options):
        with (
            ServiceBusClient.from_connection_string(self.connection("ServiceBusConnection")) as client,
            client.get_queue_sender(queue) as sender,
        ):
            sender.send_messages(ServiceBusMessage(json.dumps(body), message_id=id, **options))

    async def until_counters(self, queue, **expected):
        """Wait until the broker's counters for the queue have these values."""

        async def are_reached():
            counters = (await self.bus.statistics())[queue]
            return all(getattr(counters, name) == value for name, value in expected.items())

        await eventually(are_reached, SECONDS)

    async def send_invoices(self, *ids):
        """Send the invoices, and wait until the app has settled them."""
        storage, encoding = self.connection("AzureWebJobsStorage"), TextBase64EncodePolicy()
        with QueueClient.from_connection_string(storage, "invoices", message_encode_policy=encoding) as queue:
            for id in ids:
                queue.send_message(id)
            await eventually(lambda: queue.get_queue_properties().approximate_message_count == 0, SECONDS)

    def lines(self, name):
        return (self.folder / name).read_text().split()

    def logged_keys(self, outcome):
        """Apply the guide's query to the log of the app's latest start."""
        with TemporaryDirectory() as folder:
            query = keys_query(Path(folder), outcome)
        prefix = re.search(r"startswith '(.*)'", query)[1]
        pattern = re.search(r"extract\(@'(.*)', 1, message\)", query)[1]
        log = (self.launcher.logs / "host.log").read_text()
        return {re.search(pattern, line)[1] for line in log.splitlines() if prefix in line}

    def free(self, keys):
        (self.folder / "rows.tsv").write_text("".join(f"{key}\n" for key in keys))
        self.follow(FIND_KEYS)
        self.follow(FREE_KEYS)


def documents(account, container):
    with CosmosClient.from_connection_string(account.connection_string) as client:
        return list(client.get_database_client("shop").get_container_client(container).read_all_items())


def total(account):
    return sum(each["cents"] for each in documents(account, "customers") if each["id"] == "total")


def balances(account):
    stored = documents(account, "customers")
    return {document["customerId"]: document["cents"] for document in stored if document["id"] == "total"}


def is_outbox_empty(account):
    return not any("unsent" in document for document in documents(account, "customers"))


def back_up(file, to):
    with closing(sqlite3.connect(file)) as source, closing(sqlite3.connect(to)) as copy:
        source.backup(copy)


@pytest.fixture
def app_source():
    return APP


@pytest.fixture
async def shop(tmp_path, app_source):
    async with AsyncExitStack() as exits:
        azure = exits.enter_context(serving())
        machine = Machine(tmp_path / "shop", install(tmp_path / "library", azure, 1), azure)
        copy_sources(machine.library / "infra", machine.folder / "infra")
        for file in (ROOT / "azure.yaml", ROOT / "host.json", SCRIPT):
            shutil.copy(file, machine.folder)
        (machine.folder / ".python-version").write_text(VERSION)
        (machine.folder / "function_app.py").write_text(app_source)
        machine.cli("topology")
        machine.azd.set(OPERATOR_GROUP_ID="operators", ALERT_EMAIL="none")
        cli = f'#!/bin/sh\nAZURE_ENV_NAME=dev exec "{sys.executable}" -m shared.cli "$@"\n'
        machine.add_program("az", AZ)
        machine.add_program("idempotent-consumers", cli)
        session = await exits.enter_async_context(aiohttp.ClientSession())
        yield Shop(machine, Launcher(exits, session, tmp_path / "logs"))


async def test_the_app_the_commands_and_provisioning_use_the_restored_account(shop, tmp_path):
    machine, folder = shop.machine, shop.folder
    roles = shop.provision().of("sqlRoleAssignments").values()
    old = await shop.start_services(tmp_path / "old.db")
    with QueueClient.from_connection_string(shop.connection("AzureWebJobsStorage"), "invoices") as queue:
        queue.create_queue()

    # One order and one invoice come before the restore point.
    first, second = ORDERS.splitlines()
    await shop.start()
    shop.send_order(first)
    await shop.send_invoices("A-1")
    await eventually(lambda: total(old) == 500, SECONDS)
    back_up(tmp_path / "old.db", to=tmp_path / "new.db")

    # The others come after it. By default, the log does not have the key of a message that succeeds.
    shop.send_order(second)
    await shop.send_invoices("A-2")
    await eventually(lambda: total(old) == 700, SECONDS)
    await shop.stop()
    assert shop.logged_keys("processed") == set()
    await shop.start(IDEMPOTENCY_LOG_EVERY_EVENT="true")
    await shop.send_invoices("A-3")
    processed = await eventually(lambda: shop.logged_keys("processed"), SECONDS)
    await shop.stop()
    before = documents(old, "customers"), documents(old, "keys")

    rows = [f"{role['principalId']}\t{role['roleDefinitionId']}\t{role['scope']}\n" for role in roles]
    (folder / "roles.tsv").write_text("".join(rows))
    shop.follow(RESTORE)
    shop.follow(COPY_ROLES)
    new = await shop.start_account(RESTORED, tmp_path / "new.db")
    (folder / "ledger.txt").write_text("A-1\n")
    assigned = re.findall(
        r"shop-restored .* (\w+) --role-definition-id [0-]+(\d)", (folder / "assigned.txt").read_text()
    )
    assert assigned == [("principal", "2"), ("operators", "1")]

    # Provisioning does not undo a change in the portal, and keeps the one that the guide makes.
    machine.app_settings[ENDPOINT] = RESTORED
    assert f"{ENDPOINT} points to another resource" in machine.hook("preprovision", code=1)
    shop.switch_account()

    host = new.endpoint.removeprefix("http://")
    report = shop.follow(DOCTOR)
    assert host in re.search(r"Target: .*?\)", report)[0], report
    (folder / "orders.jsonl").write_text(ORDERS)
    assert total(new) == 500
    assert '"processed": 1, "missing": 0, "duplicates": 1' in shop.follow(REPLAY)
    assert total(new) == 700
    shop.free(processed)

    # The next provisioning leaves the app and the commands there.
    shop.provision()

    await shop.start()
    shop.send_order(json.dumps({"messageId": "order-3", "body": {"customer_id": "c9", "cents": 30}}))
    await shop.send_invoices("A-2")
    duplicates = await eventually(lambda: shop.logged_keys("duplicate"), SECONDS)
    assert shop.lines("ledger.txt") == ["A-1"]
    shop.free(duplicates)
    await shop.send_invoices("A-1", "A-2", "A-3")
    await eventually(lambda: total(new) == 730, SECONDS)
    await eventually(lambda: is_outbox_empty(new), SECONDS)
    assert host in shop.follow(STATUS)
    await shop.stop()

    assert sorted(shop.lines("ledger.txt")) == ["A-1", "A-2", "A-3"]
    assert sorted(shop.lines("mails.txt")) == ["A-1", "A-2", "A-2", "A-3", "A-3"], "These keys were restored."
    assert (documents(old, "customers"), documents(old, "keys")) == before


@pytest.mark.parametrize("app_source", [TRANSFERS_APP], ids=["transfers"])
async def test_the_apps_own_lost_messages_are_exported_and_replayed(shop, tmp_path):
    shop.provision()
    old = await shop.start_services(tmp_path / "old.db")

    # At the restore point, one credit is finished, one is dead-lettered, and two are queued, one after a delay.
    await shop.start(FROZEN="cat")
    for id in ("finished", "dead-lettered"):
        shop.send("transfers", id, TRANSFERS[id])
    await shop.until_counters("credits", completed=1, dead_letter=1)
    await shop.stop()

    await shop.start(**{"AzureWebJobs.credit.Disabled": "true"})
    for id in ("delayed", "queued"):
        shop.send("transfers", id, TRANSFERS[id])
    await shop.until_counters("credits", active=2)
    await eventually(lambda: is_outbox_empty(old), SECONDS)
    await shop.stop()

    restore_point = datetime.now(UTC)
    back_up(tmp_path / "old.db", to=tmp_path / "new.db")

    # Afterwards, the app applies those three credits, and one more transfer.
    await shop.start()
    shop.follow("idempotent-consumers dead-letters resubmit --consumer credits --why Unfrozen.")
    shop.send("transfers", "later", TRANSFERS["later"])
    await shop.until_counters("credits", completed=5)
    await shop.stop()
    assert balances(old) == {"ann": -54321, "bob": 1, "cat": 20, "dan": 300, "eve": 4000, "fay": 50000}

    # The restore waits out the duplicate detection window, so the last transfer's credit arrives again.
    new = await shop.start_account(RESTORED, tmp_path / "new.db")
    shop.switch_account()
    await shop.bus.advance_clock(timedelta(minutes=11).total_seconds())
    export = re.sub(r"(?<=--since )\S+", f"{restore_point - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}", EXPORT)
    shop.follow(export)
    shop.follow(REPLAY_EXPORT)
    assert balances(new) == {"ann": -4321, "bob": 1, "cat": 20, "dan": 300, "eve": 4000}

    shop.replay("transfers", TRANSFERS)
    await shop.start()
    await shop.until_counters("credits", completed=6)
    await eventually(lambda: is_outbox_empty(new), SECONDS)
    assert "Nothing needs attention" in shop.follow(STATUS)
    await shop.stop()

    assert balances(new) == balances(old)


@pytest.mark.parametrize("app_source", [STEPS_APP], ids=["steps"])
async def test_a_session_that_was_blocked_after_the_restore_point_keeps_its_order(shop, tmp_path):
    def send(number):
        shop.send("steps", f"step-{number}", {"customer_id": "ann", "number": number}, session_id="ann:order-7")

    shop.provision()
    await shop.start_services(tmp_path / "old.db")
    await shop.start()
    send(0)
    await shop.until_counters("steps", completed=1)
    await shop.stop()
    back_up(tmp_path / "old.db", to=tmp_path / "new.db")

    # A bad deployment blocks the session, and one more step is queued when the app is stopped.
    await shop.start(IS_BROKEN="true")
    send(1)
    send(2)
    await shop.until_counters("steps", dead_lettered=2)
    await shop.stop()
    send(3)

    new = await shop.start_account(RESTORED, tmp_path / "new.db")
    shop.switch_account()
    bodies = {}
    for letter in json.loads(shop.follow("idempotent-consumers dead-letters list --json"))["messages"]:
        shop.follow(f"idempotent-consumers dead-letters show {letter['name']} --save-body {letter['message_id']}")
        bodies[letter["message_id"]] = json.loads((shop.folder / letter["message_id"]).read_text())
    shop.replay("steps", bodies, sessionId="ann:order-7")
    await shop.start()
    await shop.until_counters("steps", completed=2)

    assert [document["steps"] for document in documents(new, "customers") if "steps" in document] == [[0, 1, 2, 3]]
    assert shop.follow(STATUS, code=1).count("only clears the list") == 2
