"""What the brokers, database, storage and payment provider hold after a run. Nothing here comes from the app."""

import asyncio
from collections import Counter
from dataclasses import dataclass

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, PartitionContext

from local.stack import ChargeRecord, HubStatistics, QueueStatistics, RequestRecord, Stack, TopicStatistics

from .context import Context
from .database import Document
from .hubs import ParkedEvent, parked_events
from .waiting import cancel


@dataclass(slots=True)
class Evidence:
    requests: dict[str, list[RequestRecord]]
    """The database's request log, by container."""
    documents: dict[str, list[Document]]
    """By container."""
    queues: dict[str, QueueStatistics]
    """By queue, or by `topic/subscription`."""
    topics: dict[str, TopicStatistics]
    hubs: dict[str, HubStatistics]
    consumer_groups: dict[str, int]
    dead_letter_reasons: Counter[str]
    """Of the queues `orders` and `customers`."""
    parked: dict[str, list[ParkedEvent]]
    """By consumer."""
    customer_events: list[tuple[str, str]]
    """The partition key and message id of each event in the hub `customer-events`."""
    charges: list[ChargeRecord]

    def of_kind(self, container: str, kind: str) -> list[Document]:
        return [document for document in self.documents[container] if document.kind == kind]


async def read_evidence(context: Context) -> Evidence:
    stack = context.stack
    hubs = await stack.event_hubs.statistics()
    dead_letters = await context.bus.dead_letters("orders") + await context.bus.dead_letters("customers")
    return Evidence(
        # The request log comes first, so that it does not contain the queries for the documents.
        requests={name: await stack.cosmos.requests(name) for name in ("orders", "customers", "stock")},
        documents={name: await context.documents(name) for name in context.topology.partition_fields},
        queues=await stack.service_bus.statistics(),
        topics=await stack.service_bus.topics(),
        hubs=hubs,
        consumer_groups=context.topology.consumer_groups,
        dead_letter_reasons=Counter(each.dead_letter_reason or "(no reason)" for each in dead_letters),
        parked={name: await parked_events(stack, name) for name in ("record_movement", "price_changed")},
        customer_events=await _read_hub(stack, "customer-events", hubs["customer-events"].sent),
        charges=await stack.payments.books(),
    )


async def _read_hub(stack: Stack, hub: str, count: int) -> list[tuple[str, str]]:
    events: asyncio.Queue[tuple[str, str]] = asyncio.Queue()

    async def on_event(_: PartitionContext, event: EventData | None) -> None:
        if event:
            events.put_nowait(((event.partition_key or b"").decode(), str(event.message_id)))

    connection = stack.event_hubs.connection_string
    async with EventHubConsumerClient.from_connection_string(connection, "$Default", eventhub_name=hub) as client:
        receiving = asyncio.create_task(client.receive(on_event, starting_position="-1"))
        try:
            return [await events.get() for _ in range(count)]
        finally:
            await cancel(receiving)
