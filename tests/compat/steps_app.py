"""Test apps for the fields of versions 0.8.0 and 0.9.0. Their sessions share a message id, and one schedules a message.

They must import nothing from the tests, because they are also run with a release's code to record the test data.
"""

import json
from datetime import timedelta

from pydantic import BaseModel

import shared.idempotency as lib
from shared.app import IdempotentApp, Topology

QUEUE = {"maxDeliveryCount": 100, "requiresSession": True, "duplicateDetectionHistoryTimeWindow": None}
INVALID = "many"
"""An amount that only `LenientStep` accepts."""
TYPES = ("Paid", "Shipped")
LONG_SESSION = [f"step {number}" for number in range(24)]
"""The names of a session's steps. The last four are stored behind its fence."""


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


def create_typed_app(paid_identity="name", shipped_identity=("order", "name")):
    """Return an app with two handlers, which give a message of an unknown type two likely keys."""
    app = IdempotentApp(database="retail", topology=Topology.from_json({"queues": {"steps": QUEUE}}))
    options = {"container": app.container("orders", partition_key="/orderId"), "partition": "order", "sessions": True}

    @app.on_queue("steps", subject="Paid", identity=paid_identity, **options)
    async def record_payment(message: Step, work: lib.UnitOfWork) -> None: ...

    @app.on_queue("steps", subject="Shipped", identity=shipped_identity, **options)
    async def record_shipment(message: Step, work: lib.UnitOfWork) -> None: ...

    return app


app = create_app()


def step(order, name, cents=5, **more):
    body = json.dumps({"order": order, "name": name, "cents": cents}).encode()
    return lib.Delivery(source="steps", message_id=order, session_id=order, body=body, **more)


async def send(runtime, *deliveries):
    return [await runtime.consumers["steps"].consumer.consume(delivery, retry_budget=0) for delivery in deliveries]
