"""Example messages and settings for tests. They are valid unless a test changes them."""

import json
from datetime import UTC, datetime
from typing import Any

from azure.functions.servicebus import ServiceBusMessage

from shared.idempotency import Delivery, Destination, DestinationKind

ORDER_ID = "1001"
CUSTOMER_ID = "customer-7"
_BROKER = "Endpoint=sb://127.0.0.1:1/;SharedAccessKeyName=app;SharedAccessKey=a2V5"
SERVICES = {"ServiceBusConnection": _BROKER, "EventHubConnection": _BROKER, "PaymentsUrl": "http://127.0.0.1:1"}
"""Valid settings for the brokers and the payment provider. Nothing listens at their addresses."""
ORDER_EVENTS = Destination("order-events", DestinationKind.TOPIC)
"""The topic that the `place_order` handler publishes to."""
CUSTOMER_EVENTS = Destination("customer-events", DestinationKind.EVENT_HUB)
"""The event hub that the sample's `register_customer` handler publishes to."""
LOCK_TOKEN = "6b6b3f5e-0000-4000-8000-1f2e3d4c5b6a"


def place_order_members(order_id: str = ORDER_ID, *, lines: int | list[Any] = 2, **changes: Any) -> dict[str, Any]:
    """Return the fields of an order.

    `lines` is either a list of order lines or the number to generate: 1 × 19.99, 2 × 19.99, and so on.
    """
    if isinstance(lines, int):
        lines = [{"sku": f"sku-{n}", "quantity": n, "unitPrice": "19.99"} for n in range(1, lines + 1)]
    members: dict[str, Any] = {
        "orderId": order_id,
        "customerId": CUSTOMER_ID,
        "currency": "EUR",
        "lines": lines,
        "placedAt": "2026-01-31T12:00:00+00:00",
    }
    return members | changes


def place_order_body(order_id: str = ORDER_ID, *, lines: int | list[Any] = 2, **changes: Any) -> bytes:
    return json.dumps(place_order_members(order_id, lines=lines, **changes)).encode()


def register_customer_body(customer_id: str = CUSTOMER_ID, **changes: Any) -> bytes:
    members = {
        "customerId": customer_id,
        "name": "Ada Lovelace",
        "email": "ada@example.org",
        "registeredAt": "2026-01-31T12:00:00+00:00",
    }
    return json.dumps(members | changes).encode()


def delivery(body: bytes | None = None, *, message_id: str | None = f"{ORDER_ID}/placed", **changes: Any) -> Delivery:
    """Return the first delivery of an order message from the queue `orders`."""
    body = place_order_body() if body is None else body
    parts: dict[str, Any] = {"source": "orders", "message_id": message_id, "body": body}
    return Delivery(**parts | changes)


def order_placed(order_id: str = ORDER_ID) -> Delivery:
    """Return the first delivery of an `OrderPlaced` event for an order of 12.30 EUR."""
    members = {
        "orderId": order_id,
        "customerId": CUSTOMER_ID,
        "currency": "EUR",
        "total": "12.30",
        "placedAt": "2026-01-31T12:00:00+00:00",
    }
    properties = {"orderId": order_id}
    body = json.dumps(members).encode()
    return Delivery(source="order-events", message_id="m1", subject="OrderPlaced", body=body, properties=properties)


def service_bus_message(
    body: bytes | None = None, *, message_id: Any = f"{ORDER_ID}/placed", delivery_count: int = 1, **changes: Any
) -> ServiceBusMessage:
    """Return an order message as the Functions worker passes it to a Service Bus trigger."""
    parts: dict[str, Any] = {
        "body": place_order_body() if body is None else body,
        "message_id": message_id,
        "delivery_count": delivery_count,
        "lock_token": LOCK_TOKEN,
        "enqueued_time_utc": datetime(2026, 1, 31, 12, tzinfo=UTC),
        "application_properties": {},
        "user_properties": {},
        "content_type": "application/json",
    }
    return ServiceBusMessage(**parts | changes)


def cloud_event_text(data: str = '{"n": 1}', *, id: str = f"{ORDER_ID}/placed", source: str = "/shop") -> str:
    """Return the text of a structured-mode CloudEvent, with the JSON text `data` inserted unchanged."""
    return f'{{"specversion": "1.0", "type": "order.placed", "source": "{source}", "id": "{id}", "data": {data}}}'
