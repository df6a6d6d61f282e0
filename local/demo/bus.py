"""Service Bus as the concurrent scenarios share it: its clock and its outage affect all of them."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from azure.servicebus import ServiceBusMessage, ServiceBusReceivedMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import ServiceBus

from .messages import Message
from .topology import QUEUES, Topology
from .waiting import deadline, until

PEEK_PAGE_SIZE = 100
LATE_SENDERS = 2
"""The scenarios that send copies after the duplicate detection window: orders and sessions."""


class Bus:
    """Sends messages, and moves the broker's clock only when that cannot disturb another scenario."""

    def __init__(self, broker: ServiceBus, topology: Topology) -> None:
        self._broker = broker
        self._topology = topology
        self._client = ServiceBusClient.from_connection_string(broker.connection_string)
        self._senders: dict[str, ServiceBusSender] = {}
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._late_senders = asyncio.Barrier(LATE_SENDERS)
        self.recovered = asyncio.Event()
        """Set after the outage, which follows the last kill."""

    async def aclose(self) -> None:
        # The client would close its senders one by one, taking up to a second for each.
        await asyncio.gather(*(sender.close() for sender in self._senders.values()))
        await self._client.close()

    async def send(self, *messages: Message) -> None:
        for message in messages:
            queue = message.queue
            outgoing = ServiceBusMessage(
                message.body, message_id=message.id, session_id=message.session, content_type="application/json"
            )
            # The SDK's senders are not coroutine-safe.
            async with self._locks[queue], deadline(f"queue {queue} to accept a message"):
                if queue not in self._senders:
                    self._senders[queue] = self._client.get_queue_sender(queue)
                await self._senders[queue].send_messages(outgoing)

    async def dead_letters(self, queue: str) -> list[ServiceBusReceivedMessage]:
        messages: list[ServiceBusReceivedMessage] = []
        start = 0
        async with self._client.get_queue_receiver(queue, sub_queue=ServiceBusSubQueue.DEAD_LETTER) as receiver:
            while True:
                page = await receiver.peek_messages(PEEK_PAGE_SIZE, sequence_number=start)
                if not page:
                    return messages
                messages += page
                start = (page[-1].sequence_number or 0) + 1

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        """Refuse connections during the block, then expire the locks of messages that could not be settled."""
        await self._broker.refuse_connections(True)
        self._senders.clear()  # A new sender connects at once, while a disconnected one backs off first.
        yield
        await self._broker.advance_clock(self._topology.past_locks)
        await self._broker.refuse_connections(False)
        self.recovered.set()

    async def pass_detection_window(self) -> None:
        """Once all late senders have called this, make the broker forget every message id."""
        if await self._late_senders.wait() == 0:
            await self._broker.advance_clock(self._topology.past_duplicate_detection(*QUEUES))
        await self._late_senders.wait()

    async def until_empty(self, *queues: str) -> None:
        async def waiting() -> dict[str, int]:
            statistics = await self._broker.statistics()
            return {queue: statistics[queue].waiting for queue in queues}

        await until(waiting, lambda now: not any(now.values()), "Messages waiting")
