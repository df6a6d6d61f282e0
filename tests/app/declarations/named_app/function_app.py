"""An app that takes every kind of name from its settings."""

from idempotent_consumers import Occurrence, Refused
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="%Shop:Database%", strict=True)
orders = app.container("orders-%Stage%", partition_key="/customer")
mails = app.table("%MailTable%", partition_key="/customer")
events = app.topic("%Events%")
totals = app.event_hub("%Totals%")


def check(message, step):
    if message.get("refuse") == step:
        raise Refused("The test asked for it.")


@app.on_queue("%OrdersQueue%", container=orders, partition="customer", publishes=[events, totals])
async def place(message: dict, work):
    check(message, "place")
    work.create({"id": message["order"]})
    work.publish(events.message(message))
    work.publish(totals.message(message))


@app.on_subscription(events, "mail-%Stage%", container=mails, partition="customer")
async def mail(message: dict, work):
    work.create({"id": message["order"]})


@app.on_event_hub(totals, consumer_group="%Stage%", container=orders, partition="customer")
async def count(message: dict, work):
    check(message, "count")
    work.create({"id": f"{message['order']}-counted"})


@app.on_timer("0 0 %BillingHour% * * *", name="billing", container=orders, catch_up=True)
async def bill(due: Occurrence, work): ...
