"""A small app that handles the messages in examples.py, so that library tests do not depend on the sample app."""

import re
from datetime import datetime
from decimal import Decimal
from typing import Any, Self

from pydantic import BaseModel, Field
from pydantic.alias_generators import to_camel

from shared.app import IdempotentBlueprint, created
from shared.app.messages.parsing import body_parser
from shared.idempotency import DeduplicationKey, Delivery, IdentityMismatch, NoStableKey, UnitOfWork

app = IdempotentBlueprint(database="shop")
orders = app.container("orders", partition_key="/orderId")
customers = app.container("customers", partition_key="/customerId")
events = app.topic("order-events")


class Model(BaseModel, alias_generator=to_camel):
    @classmethod
    def read(cls, body: bytes) -> Self:
        return body_parser(cls)(body)

    @classmethod
    def from_delivery(cls, delivery: Delivery) -> Self:
        return cls.read(delivery.body)


class Line(Model):
    quantity: int = Field(gt=0)
    unit_price: Decimal


class OrderForm(Model):
    customer_id: str
    currency: str = Field(pattern="^[A-Z]{3}$")
    lines: list[Line] = Field(min_length=1)


class PlaceOrder(OrderForm):
    order_id: str


class Order(Model):
    order_id: str
    customer_id: str
    currency: str
    lines: int
    total: str
    placed_at: str


class Customer(Model, extra="forbid"):
    name: str = Field(min_length=1)
    email: str = Field(pattern="@")
    registered_at: str


class Parcel(Model):
    order_id: str
    parcel_id: str
    shipped_at: datetime


class StockMovement(Model):
    movement_id: str
    sku: str
    quantity: Decimal


def order_id_of(delivery: Delivery) -> str:
    if not delivery.message_id:
        raise NoStableKey("The message has no message id.")
    if not (found := re.fullmatch(r"([\w-]+)/.+", delivery.message_id)):
        raise IdentityMismatch("The message id names no order.")
    return found[1]


def new_order_id(delivery: Delivery) -> str:
    return "web-" + DeduplicationKey.of("order", delivery.source, delivery.message_id).digest


def sku_of(delivery: Delivery) -> str | None:
    return delivery.partition_key


@app.on_http(
    "orders",
    name="accept_order",
    container=orders,
    partition=new_order_id,
    entity_id=new_order_id,
    publishes=[events],
    respond=created("orders/{orderId}"),
    max_body_bytes=64 * 1024,
)
async def place_order(order: OrderForm, work: UnitOfWork) -> dict[str, Any]:
    id = work.origin.partition
    if getattr(order, "order_id", id) != id:
        raise IdentityMismatch("The body's orderId differs from the message id.")
    result = {"orderId": id, "total": str(sum(line.quantity * line.unit_price for line in order.lines))}
    details = order.model_dump(by_alias=True) | {"lines": len(order.lines), "placedAt": work.origin.at.isoformat()}
    work.create({"id": id, "type": "order"} | details | result)
    for number, line in enumerate(order.lines, 1):
        work.create({"id": f"{id}-line-{number}", "type": "order-line", "quantity": line.quantity})
    work.publish(events.message(result, subject="OrderPlaced"))
    return result


@app.on_queue(
    "customers", name="register_customer", container=customers, partition="customerId", entity_id="customerId"
)
async def register_customer(customer: dict, work: UnitOfWork) -> None:
    work.create(customer | {"id": customer["customerId"]})


@app.on_webhook("webhooks/parcels", name="note_shipment", container=orders, partition=order_id_of)
async def note_shipment(parcel: Parcel, work: UnitOfWork) -> None:
    work.create({"id": f"{parcel.order_id}-parcel-{parcel.parcel_id}", "type": "parcel", "parcelId": parcel.parcel_id})


async def record_movement(movement: StockMovement, work: UnitOfWork) -> None:
    if (movement.movement_id, movement.sku) != (work.origin.delivery.message_id, work.origin.partition):
        raise IdentityMismatch("The body names another movement or article than the envelope.")
    level = await work.get("level") or {"id": "level", "type": "level", "sum": "0", "count": 0}
    work.create({"id": f"movement-{movement.movement_id}", "type": "movement"})
    total = str(Decimal(level["sum"]) + movement.quantity)
    work.upsert(level | {"sum": total, "count": level["count"] + 1, "lastMovement": movement.movement_id})


app.resource("orders/{id}", name="orders", container=orders, model=Order)
app.resource(
    "customers/{id}",
    name="customers",
    container=customers,
    model=Customer,
    writable=True,
    is_name=re.compile(r"(?!marker-|outbox-)[\w-]{1,64}").fullmatch,
)
