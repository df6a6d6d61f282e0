"""Reads, after the run, what brokers and database have of everything that was published. The app is not asked."""

import asyncio
from collections import Counter

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, PartitionContext

from local.stack import Stack

from ..report import read_seconds
from ..stage import Stage
from .ledger import Evidence
from .plan import CONTAINERS, HUB, TOPIC

READER = "$Default"
"""Nobody else reads this hub."""


async def gather_evidence(stage: Stage, expected: int) -> Evidence:
    """Read everything about so many effects. Raises TimeoutError, and what the SDKs and control clients raise."""
    stack = stage.stack
    async with asyncio.timeout(read_seconds(expected)):
        return Evidence(
            topic=(await stack.service_bus.topics())[TOPIC],
            events=await _events(stack),
            documents=await stage.documents(*CONTAINERS),
        )


async def _events(stack: Stack) -> Counter[tuple[str, str]]:
    """How often each message is in the hub, by partition key and message id."""
    sent = (await stack.event_hubs.statistics())[HUB].sent
    found: Counter[tuple[str, str]] = Counter()
    if not sent:
        return found
    all_read = asyncio.Event()

    async def take(_: PartitionContext, event: EventData | None) -> None:
        if event:
            found[(event.partition_key or b"").decode(), str(event.message_id)] += 1
        if found.total() == sent:
            all_read.set()

    client = EventHubConsumerClient.from_connection_string(
        stack.event_hubs.connection_string, consumer_group=READER, eventhub_name=HUB
    )
    async with client:
        reading = asyncio.create_task(client.receive(take, starting_position="-1"))
        try:
            await all_read.wait()
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
    return found
