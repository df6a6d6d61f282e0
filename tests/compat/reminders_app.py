"""A test app that reads its own reminders, so that its outbox keeps them after sending.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import shared.idempotency as lib
from shared.app import IdempotentApp

app = IdempotentApp(database="retail")
orders = app.container("orders", partition_key="/orderId")
reminders = app.queue("reminders")


@app.on_queue("reminder-requests", container=orders, partition="order", publishes=[reminders])
async def request_reminders(message: dict, work: lib.UnitOfWork) -> None:
    work.publish(reminders.message(message, message_id="small", subject="Due"))
    work.publish(reminders.message(message | {"note": "x" * 20_000}, message_id="large", subject="Due"))


@app.on_queue(reminders, container=orders, partition="order")
async def remind(message: dict, work: lib.UnitOfWork) -> None: ...


async def send(runtime):
    delivery = lib.Delivery(source="reminder-requests", message_id="old", body=b'{"order": "reminded"}')
    return await runtime.consumers["reminder-requests"].consumer.consume(delivery, retry_budget=0)
