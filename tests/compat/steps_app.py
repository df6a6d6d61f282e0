"""A test app for the fields that are new in version 0.8.0. Its sessions share a message id, and it schedules a message.

It must import nothing from the tests, because it is also run with that release's code to record the test data.
"""

import json
from datetime import timedelta

from pydantic import BaseModel

import shared.idempotency as lib
from shared.app import IdempotentApp, Topology

QUEUE = {"maxDeliveryCount": 100, "requiresSession": True, "duplicateDetectionHistoryTimeWindow": None}
INVALID = "many"
"""An amount that only `LenientStep` accepts."""


class Step(BaseModel):
    order: str
    name: str
    cents: int


class LenientStep(Step):
    cents: int | str


def create_app(model=Step, identity="name"):
    app = IdempotentApp(database="retail", topology=Topology.from_json({"queues": {"steps": QUEUE}}))
    orders = app.container("orders", partition_key="/orderId")
    reminders = app.queue("reminders")

    @app.on_queue("steps", container=orders, partition="order", identity=identity, sessions=True, publishes=[reminders])
    async def record_step(message: model, work: lib.UnitOfWork) -> None:
        if message.name == "invoiced":
            work.publish(reminders.message("remind", delay=timedelta(days=30)))

    return app


app = create_app()


def step(order, name, cents=5, **more):
    body = json.dumps({"order": order, "name": name, "cents": cents}).encode()
    return lib.Delivery(source="steps", message_id=order, session_id=order, body=body, **more)


async def send(runtime, *deliveries):
    return [await runtime.consumers["steps"].consumer.consume(delivery, patience=0) for delivery in deliveries]
