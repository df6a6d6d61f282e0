"""Reads, after the run, what the broker and the database have to say. The real SDKs ask; the app is not asked."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

from azure.servicebus import ServiceBusReceivedMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient

from local.stack import Stack

from ..report import read_seconds
from ..stage import Stage
from .ledger import Evidence
from .plan import CONTAINERS, QUEUES

PEEKED_AT_ONCE = 100
"""The service hands out as many messages as fit; a page of this size always fits."""


async def gather_evidence(stage: Stage, expected: int) -> Evidence:
    """Read everything about so many documents. Raises TimeoutError, and what the SDKs and control clients raise."""
    stack = stage.stack
    async with asyncio.timeout(read_seconds(expected)):
        statistics = await stack.service_bus.statistics()
        return Evidence(
            queues=[statistics[queue] for queue in QUEUES],
            dead_letter_reasons=await _dead_letter_reasons(stack),
            documents=await stage.documents(*CONTAINERS),
            requests=[request for container in CONTAINERS for request in await stack.cosmos.requests(container)],
        )


async def _dead_letter_reasons(stack: Stack) -> Counter[str]:
    async with ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client:
        return Counter(
            [
                message.dead_letter_reason or "(no reason)"
                for queue in QUEUES
                async for message in _peek_all(client, queue)
            ]
        )


async def _peek_all(client: ServiceBusClient, queue: str) -> AsyncIterator[ServiceBusReceivedMessage]:
    async with client.get_queue_receiver(queue, sub_queue=ServiceBusSubQueue.DEAD_LETTER) as receiver:
        following = 0
        while page := await receiver.peek_messages(PEEKED_AT_ONCE, sequence_number=following):
            for message in page:
                yield message
                following = (message.sequence_number or 0) + 1
