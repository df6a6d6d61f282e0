"""Helpers to write messages to the outbox as the app does, and to observe them at their destinations."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient

from shared.idempotency import (
    Clock,
    Delivery,
    Destination,
    DestinationKind,
    InboxMarker,
    OutboxMessage,
    Processed,
    RetentionWindow,
    SystemClock,
    UnitOfWork,
)
from shared.retail.events import CUSTOMER_EVENTS, ORDER_EVENTS, order_placed
from shared.stores.cosmos import CosmosStore
from tests.support.consumers import build_consumer

from .desk import Desk

_PROPERTIES = {"orders": "orderId", "customers": "customerId"}
_DESTINATIONS = (
    # The namespace is in the Standard tier, so a large message passes `publish` and the broker refuses it.
    Destination(ORDER_EVENTS, DestinationKind.TOPIC, tier="Premium"),
    Destination(CUSTOMER_EVENTS, DestinationKind.EVENT_HUB),
)
_DAY = RetentionWindow(86_400)


def order_event(order_id: str, *, padding: int = 0) -> OutboxMessage:
    """Build an `OrderPlaced` message whose body is padded with `padding` spaces."""
    message = order_placed(order_id, "customer-7", "EUR", Decimal("59.97"), datetime(2026, 1, 31, 12, tzinfo=UTC))
    return replace(message, body=message.body + b" " * padding)


async def counts(desk: Desk) -> Counter[str]:
    """Count the messages that were sent to the topic, dropped as duplicates, and dead-lettered by each subscriber."""
    topic = (await desk.stack.service_bus.topics())[ORDER_EVENTS]
    queues = await desk.stack.service_bus.statistics()
    refused = {name: queues[f"{ORDER_EVENTS}/{name}"].dead_lettered for name in ("notifications", "payments")}
    return Counter(sent=topic.sent, dropped=topic.dropped_as_duplicate, **refused)


async def publish(
    desk: Desk, container: str, partition: str, *messages: OutboxMessage, clock: Clock | None = None
) -> None:
    """Write messages to a partition's outbox by calling a consumer directly. `clock` sets their timestamps."""

    async def handler(to_publish: Sequence[OutboxMessage], work: UnitOfWork) -> None:
        for message in to_publish:
            work.publish(message)

    consumer = build_consumer(
        name="publish",
        parse=lambda _: messages,
        partition=lambda _: partition,
        handler=handler,
        store=CosmosStore(
            container=desk.database.get_container_client(container), partition_property=_PROPERTIES[container]
        ),
        placement=InboxMarker(_DAY),
        publishes=_DESTINATIONS,
        clock=clock or SystemClock(),
    )
    outcome = await consumer.consume(Delivery(source="tests", message_id=f"{partition}/publish", body=b"{}"))
    assert isinstance(outcome, Processed)


async def outbox_of(desk: Desk, container: str, partition: str) -> list[dict[str, Any]]:
    """Return the outbox documents of a partition, sorted by sequence number."""
    found = (await desk.documents(container, partition)).get("outbox", [])
    return sorted(found, key=lambda each: each["sequence"])


async def events(desk: Desk) -> list[EventData]:
    """Read all events from the customer events hub. The events of each partition are in order."""
    sent = (await desk.stack.event_hubs.statistics())[CUSTOMER_EVENTS].sent
    found: list[EventData] = []
    complete = asyncio.Event()

    async def take(_: object, batch: list[EventData]) -> None:
        found.extend(batch)
        if len(found) >= sent:
            complete.set()

    client = EventHubConsumerClient.from_connection_string(
        desk.stack.event_hubs.connection_string, consumer_group="$Default", eventhub_name=CUSTOMER_EVENTS
    )
    async with client:
        reading = asyncio.create_task(client.receive_batch(take, starting_position="-1", max_wait_time=1))
        await complete.wait()
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
    return found
