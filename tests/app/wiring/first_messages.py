"""A subprocess that indexes an app, passes it messages, and prints as JSON what each of them imported.

`python -m tests.app.wiring.first_messages APP KIND...` takes `once` or `consumer`, and kinds of message from `BODIES`.
"""

import asyncio
import json
import sys
from contextlib import suppress
from datetime import UTC, datetime
from uuid import uuid4

import azure.functions as func
from azure.functions.servicebus import ServiceBusMessage
from pydantic import BaseModel

from shared import UnitOfWork
from shared.app import IdempotentApp

ACCOUNT = str(uuid4())
BODIES = {
    "success": {"account_id": ACCOUNT, "cents": 1},
    "duplicate": {"account_id": ACCOUNT, "cents": 1},
    "failure": {"account_id": str(uuid4()), "cents": -1},
    "rejection": {},
}
events = []
"""The calls of the handler, and the settlements."""


class Deposit(BaseModel):
    account_id: str
    cents: int


class Settlement:
    async def complete(self, _token):
        events.append("completed")

    async def dead_letter(self, _token, _reason, _description):
        events.append("dead-lettered")


class Imports:
    """A finder that finds nothing. It records each import, and whether that blocked an event loop."""

    def __init__(self):
        self.on_loop, self.in_thread = [], []

    def find_spec(self, name, _path=None, _target=None):
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            self.in_thread.append(name)
        else:
            self.on_loop.append(name)


def handle(cents):
    """Fail the first try of a negative amount."""
    if cents < 0 and not events:
        events.append("failed")
        raise RuntimeError("The ledger is locked.")
    events.append("handled")


def once():
    app = IdempotentApp()

    @app.queue_trigger("message", "deposits", "AzureWebJobsStorage")
    @app.once("deposit", identity=lambda message: message.get_json()["account_id"], in_doubt="repeat")
    async def deposit(message: func.QueueMessage) -> None:
        handle(message.get_json()["cents"])

    return app, lambda id, body: [func.QueueMessage(id=id, body=body)]


def consumer():
    app = IdempotentApp(database="bank", strict=True)
    accounts = app.container("accounts", partition_key="/accountId")
    topic = app.topic("account-events")

    @app.on_queue("deposits", container=accounts, partition="account_id", publishes=[topic])
    async def deposit(message: Deposit, work: UnitOfWork) -> None:
        handle(message.cents)
        work.upsert(await work.get("balance") or {"id": "balance"})
        work.publish(topic.message(message, subject="Deposited"))

    def arguments(id, body):
        message = ServiceBusMessage(
            body=body,
            message_id=id,
            lock_token=id,
            delivery_count=1,
            enqueued_time_utc=datetime.now(UTC),
            application_properties={},
            user_properties={},
        )
        return [message, Settlement()]

    return app, arguments


async def main(name, *kinds):
    app, arguments = {"once": once, "consumer": consumer}[name]()
    functions = {each.get_function_name(): each.get_user_function() for each in app.get_functions()}
    report = {"indexed": list(sys.modules), "events": {}, "on_loop": {}, "in_thread": {}}
    for kind in kinds:
        body = BODIES[kind]
        events.clear()
        imports = Imports()
        sys.meta_path.insert(0, imports)
        with suppress(RuntimeError):
            await functions["deposit"](*arguments(body.get("account_id", ACCOUNT), json.dumps(body).encode()))
        sys.meta_path.remove(imports)
        report["events"][kind] = events.copy()
        report["on_loop"][kind] = imports.on_loop
        report["in_thread"][kind] = imports.in_thread
    await app.runtime.close()
    return report


if __name__ == "__main__":
    json.dump(asyncio.run(main(*sys.argv[1:])), sys.stdout)
