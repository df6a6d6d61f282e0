"""Under `dev`, the printed commands repair a session whose version 2 has expired, while its producer keeps sending."""

import json
import shutil
import threading
from datetime import timedelta

from azure.servicebus import ServiceBusClient, ServiceBusMessage

from shared.transports import service_bus
from tests.docs.pages import ROOT
from tests.support.dev import run, running_dev
from tests.support.terminal import with_reason
from tests.support.waiting import wait_until

APP = """
from datetime import timedelta

from shared.app import IdempotentApp
from shared.idempotency import Holding, UnitOfWork, Versions
from shared.transports import service_bus

service_bus.RETRY_BUDGET = 2  # An early version would otherwise wait for minutes in each delivery.

app = IdempotentApp(database="demo")
tenants = app.container("tenants", partition_key="/tenant")


@app.on_queue(
    "steps",
    container=tenants,
    partition="tenant",
    sessions=True,
    versions=Versions("number", entity="order", strict=True),
    holding=Holding(longest=timedelta(seconds=3)),
)
async def add_step(message: dict, work: UnitOfWork) -> None:
    order = await work.get(message["order"]) or {"id": message["order"], "steps": []}
    work.upsert(order | {"steps": [*order["steps"], message["number"]]})
"""


def step(number, **options):
    body = json.dumps({"tenant": "acme", "order": "o7", "number": number})
    return ServiceBusMessage(body, message_id=f"step-{number}", session_id="acme:order-7", **options)


class Producer(threading.Thread):
    def __init__(self, connection_string):
        super().__init__()
        self.latest = 2
        self.is_stopped = threading.Event()
        self._connection_string = connection_string

    def run(self):
        with (
            ServiceBusClient.from_connection_string(self._connection_string) as client,
            client.get_queue_sender("steps") as sender,
        ):
            sender.send_messages([step(1), step(2, time_to_live=timedelta(milliseconds=1))])
            while not self.is_stopped.wait(2):
                sender.send_messages(step(self.latest + 1))
                self.latest += 1


def applied(folder):
    return run(folder, "documents", "get", "tenants", "acme", "o7")["document"]["steps"]


def test_the_printed_commands_apply_every_version_in_order(tmp_path, monkeypatch):
    # The commands import the app into this process, so its change must be undone for later tests.
    monkeypatch.setattr(service_bus, "RETRY_BUDGET", service_bus.RETRY_BUDGET)
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)

    def blocked_sessions():
        return [group for group in run(tmp_path, "status")["groups"] if group["command"] == "sessions"]

    with running_dev(tmp_path) as dev:
        dev.until("Ready")
        settings = json.loads((tmp_path / ".idempotent-consumers/settings.json").read_text())["Values"]
        producer = Producer(settings["ServiceBusConnection"])
        producer.start()
        try:
            [group] = wait_until(blocked_sessions)
            assert applied(tmp_path) == [1]

            [result] = run(tmp_path, *with_reason(group["next_step"]["arguments"]))["results"]
            assert result["problem"] == ""
            latest_at_opening = producer.latest
            wait_until(lambda: producer.latest > latest_at_opening)
        finally:
            producer.is_stopped.set()
            producer.join()

        wait_until(lambda: len(applied(tmp_path)) == producer.latest)
        assert applied(tmp_path) == list(range(1, producer.latest + 1))
        assert run(tmp_path, "status")["groups"] == []
