"""Defines a test app that publishes whatever a request lists, and whose consumers record what they see."""

import base64
from datetime import timedelta

import azure.functions as func

from shared.app import IdempotentApp, Topology
from shared.app.topology.rules import NO_SUBJECT
from shared.idempotency import Delivery, OutboxMessage, UnitOfWork, Versions

OPENED = {"correlationFilter": {"label": "Opened"}}
RULES = {
    "opened": {"opened": OPENED},
    "opened-or-untyped": {"opened": OPENED, "none": NO_SUBJECT},
    "european": {"eu": {"correlationFilter": {"label": "Opened", "properties": {"region": "eu"}}}},
    "everything": {"all": {"sqlExpression": "1=1"}},
    "large": {"opened": OPENED, "large": {"sqlExpression": "cents > 100"}},
}
TOPICS = {"news": {"subscriptions": {name: {"rules": rules} for name, rules in RULES.items()}}}

app = IdempotentApp(database="bank", topology=Topology.from_json({"topics": TOPICS}))
senders = app.container("senders", partition_key="/sender")
branches = app.container("branches", partition_key="/key")
accounts = app.container("accounts", partition_key="/account")
QUEUES = ("credits", "steps", "letters", "invoices", "totals", "by-time", "by-position")
DESTINATIONS = [*map(app.queue, QUEUES), app.topic("news"), app.event_hub("hub")]

seen: list[tuple[str, Delivery]] = []
"""The digest of the key, and the delivery, of each message that a handler has got."""


async def publish(request: dict, work: UnitOfWork) -> None:
    for message in request["messages"]:
        body = base64.b64decode(message.pop("base64", "")) or message.pop("body", "").encode()
        delay = timedelta(seconds=message.pop("delay", 0))
        properties = message.pop("properties", {}) | ({"binary": b"\xff\0"} if message.pop("binary", False) else {})
        work.publish(OutboxMessage(body=body, delay=delay, properties=properties, **message))


for container in (senders, branches):
    names = {"name": container.name, "function_name": container.name}
    app.on_queue(container.name, container=container, partition="sender", publishes=DESTINATIONS, **names)(publish)


async def record(message: Delivery, work: UnitOfWork) -> None:
    seen.append((work.origin.key.digest, work.delivery))
    total = await work.get("total") or {"id": "total", "messages": 0}
    work.upsert(total | {"messages": total["messages"] + 1})


def declare(name, decorator, *source, container=accounts, **options):
    common = {"parse": lambda delivery: delivery, "partition": lambda _: "bob"}
    decorator(*source, name=name, function_name=name.replace("-", "_"), container=container, **common, **options)(
        record
    )


declare("credits", app.on_queue, "credits", renamed_from="old-credits")
declare("steps", app.on_queue, "steps", sessions=True)
declare("hub", app.on_event_hub, "hub")
declare("totals", app.on_queue, "totals", container=app.table("totals", partition_key="/account"))
BY_TIME = Versions(lambda delivery: delivery.enqueued_at, entity=lambda _: "balance", strict=False)
declare("by-time", app.on_queue, "by-time", versions=BY_TIME)
declare(
    "by-position",
    app.on_queue,
    "by-position",
    identity=lambda delivery: delivery.system_properties.get("x-opt-sequence-number", 0),
)
for subscription in RULES:
    declare(subscription, app.on_subscription, "news", subscription)


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "invoices", data_type=func.DataType.BINARY)
@app.once("invoices", in_doubt="repeat", identity=lambda message: message.message_id)
def send_invoice(message: func.ServiceBusMessage) -> None: ...
