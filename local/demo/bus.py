"""Service Bus as the concurrent scenarios share it: its clock and its outage affect all of them."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import ServiceBus

from .standstill import until
from .topology import Topology

SEND_SECONDS = 20.0
"""One message takes a millisecond; opening a link takes up to a second."""
CLOCK_MARGIN_SECONDS = 1.0
"""Added when the clock is moved past a limit."""
LATE_SENDERS = 2
"""The scenarios that send copies after the duplicate detection window: orders and sessions."""


class Bus:
    """Sends messages, and moves the broker's clock only when that cannot disturb another scenario."""

    def __init__(self, broker: ServiceBus, client: ServiceBusClient, topology: Topology) -> None:
        self._broker = broker
        self._client = client
        self._topology = topology
        self._senders: dict[str, ServiceBusSender] = {}
        self._sending: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._late_senders = asyncio.Barrier(LATE_SENDERS)
        self.recovered = asyncio.Event()
        """Set after the outage, which follows the last kill."""

    async def send(self, queue: str, message_id: str, body: bytes, session: str | None = None) -> None:
        """Raises TimeoutError, ServiceBusError."""
        message = ServiceBusMessage(body, message_id=message_id, session_id=session, content_type="application/json")
        async with self._sending[queue], asyncio.timeout(SEND_SECONDS):  # the SDK's senders are not coroutine-safe
            if queue not in self._senders:
                self._senders[queue] = self._client.get_queue_sender(queue)
            await self._senders[queue].send_messages(message)

    async def close(self) -> None:
        """Close all senders at once; the client would close them in turn, taking up to a second each."""
        await asyncio.gather(*(sender.close() for sender in self._senders.values()))

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        """Refuse connections during the block, then expire the locks that killed workers left behind."""
        await self._broker.refuse_connections(True)
        self._senders.clear()  # a new sender connects at once, while a disconnected one backs off first
        yield
        await self._broker.advance_clock(self._topology.lock_seconds + CLOCK_MARGIN_SECONDS)
        await self._broker.refuse_connections(False)
        self.recovered.set()

    async def pass_detection_window(self) -> None:
        """Once all late senders have called this, make the broker forget every message id."""
        if await self._late_senders.wait() == 0:
            await self._broker.advance_clock(self._topology.window_seconds + CLOCK_MARGIN_SECONDS)
        await self._late_senders.wait()

    async def until_empty(self, *queues: str) -> None:
        """Wait until every message in these queues is settled. Raises Standstill, ControlFailed."""

        async def waiting() -> dict[str, int]:
            statistics = await self._broker.statistics()
            return {queue: statistics[queue].waiting for queue in queues}

        await until(waiting, lambda now: not any(now.values()))
