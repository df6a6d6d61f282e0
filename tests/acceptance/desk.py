"""A person at the local stack: sends messages, watches the broker and the database, kills, cuts and waits."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Self, Unpack

from azure.cosmos.aio import CosmosClient
from azure.servicebus import ServiceBusMessage, ServiceBusReceivedMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient, ServiceBusReceiver, ServiceBusSender

from local.demo.database import count_documents
from local.host.host import FunctionsHost
from local.stack import EMULATOR_KEY, Host, HostStatus, Stack
from local.stack.cosmos import Fault

QUEUES = ("orders", "customers", "order-steps")
PAYMENTS = "order-events/payments"
"""The subscription from which orders are charged."""
LOCK_SECONDS = 61
"""One more than the queues' lock duration: with the broker's clock moved so far every lock has expired."""
WINDOW_SECONDS = 601
"""One more than the duplicate-detection window."""
UNSENT = "SELECT VALUE COUNT(1) FROM c WHERE c.type = 'outbox' AND IS_DEFINED(c.unsent)"
_OF_THE_DESK = ("Query", "QueryPlan")
"""What the desk itself asks the database; the app never queries."""
_DEADLINE_SECONDS = 90
"""Far longer than anything takes here; a test that waits so long has failed."""
_POLL_SECONDS = 0.02
_LONGEST_POLL_SECONDS = 0.2
"""A poll is several SDK requests. Without backing off, a long wait keeps a core busy."""


@dataclass(frozen=True, slots=True)
class Desk:
    """What the acceptance tests do and see. Made by `Desk.at`."""

    stack: Stack
    """Broker, database and host."""
    senders: dict[str, ServiceBusSender]
    """The real SDK's senders, by queue or topic."""
    dead_letter_receivers: dict[str, ServiceBusReceiver]
    """The real SDK's receivers of the dead-letter queues, by queue or subscription."""
    database: Any
    """The real SDK, for reading what was written."""

    @classmethod
    @asynccontextmanager
    async def at(cls, stack: Stack) -> AsyncIterator[Self]:
        bus = ServiceBusClient.from_connection_string(stack.service_bus.connection_string)
        cosmos = CosmosClient(stack.cosmos.endpoint, EMULATOR_KEY)
        dead = ServiceBusSubQueue.DEAD_LETTER
        topic, subscription = PAYMENTS.split("/")
        async with bus, cosmos:
            senders = {queue: bus.get_queue_sender(queue) for queue in QUEUES}
            letters = {queue: bus.get_queue_receiver(queue, sub_queue=dead) for queue in QUEUES}
            yield cls(
                stack,
                senders | {topic: bus.get_topic_sender(topic)},
                letters | {PAYMENTS: bus.get_subscription_receiver(topic, subscription, sub_queue=dead)},
                cosmos.get_database_client("retail"),
            )

    @property
    def host(self) -> Host:
        return self.stack.host

    async def send(self, queue: str, body: bytes, message_id: str | None, **properties: Any) -> None:
        """Put one message on a queue, or into a topic."""
        await self.senders[queue].send_messages(ServiceBusMessage(body, message_id=message_id, **properties))

    async def resend(self, queue: str, body: bytes, message_id: str, **properties: Any) -> None:
        """Put a message on a queue again, when the broker has forgotten that it saw the id."""
        await self.stack.service_bus.advance_clock(WINDOW_SECONDS)
        await self.send(queue, body, message_id, **properties)

    async def expire_locks(self) -> None:
        """Let all locks run out, so that what they held comes again."""
        await self.stack.service_bus.advance_clock(LOCK_SECONDS)

    async def until(self, condition: Callable[[], Awaitable[Any]]) -> Any:
        """Wait until a condition holds; answer what it answered."""
        pause = _POLL_SECONDS
        async with asyncio.timeout(_DEADLINE_SECONDS):
            while not (answer := await condition()):
                await asyncio.sleep(pause)
                pause = min(pause + _POLL_SECONDS, _LONGEST_POLL_SECONDS)
            return answer

    async def hold_commits(self, partition: str, **fault: Unpack[Fault]) -> None:
        """Hold every commit to a partition, however often the app tries, until `let_go`.

        Without more, a commit is held before it is carried out, and is carried out when it is let go.
        """
        await self.stack.cosmos.fault(
            **{"operation": "Batch", "partition_key": partition, "when": "before", "hold": True, "times": None, **fault}
        )

    async def hold_feed(self, container: str) -> None:
        """Let nobody read on in a container's change feed, until `let_go`."""
        await self.stack.cosmos.fault(operation="ChangeFeed", container=container, hold=True, times=None)

        async def held() -> bool:
            return any(
                (hold["operation"], hold["container"]) == ("ChangeFeed", container)
                for hold in await self.stack.cosmos.holds()
            )

        await self.until(held)

    async def until_held(self, partition: str, number: int = 1) -> None:
        """Wait until the database holds so many requests to a partition."""

        async def held() -> bool:
            holds = await self.stack.cosmos.holds()
            return sum(hold["partition_key"] == [partition] for hold in holds) >= number

        await self.until(held)

    async def let_go(self) -> None:
        """Hold nothing any more, and let go what is held."""
        await self.stack.cosmos.clear_faults()
        await self.stack.cosmos.release()

    async def until_empty(self) -> None:
        """Wait until no queue has anything left to do and nobody works."""

        async def empty() -> bool:
            queues = (await self.stack.service_bus.statistics()).values()
            return not any(queue.waiting for queue in queues) and not (await self.host.status()).in_flight

        await self.until(empty)

    async def until_quiet(self, *others: FunctionsHost) -> None:
        """Wait until there is nothing left to do, neither for a message nor for what it caused next, nor for a host."""

        async def quiet() -> bool:
            # In the direction that messages go: what leaves one place meanwhile is seen at the next.
            queues = await self.stack.service_bus.statistics()
            if any(queues[name].waiting for name in QUEUES) or await self.unsent():
                return False
            queues = await self.stack.service_bus.statistics()
            return not any(queue.waiting for queue in queues.values()) and not await self._in_flight(*others)

        await self.until(quiet)

    async def unsent(self) -> int:
        """Messages that are published and neither sent nor parked."""
        return await count_documents(self.database, ("orders", "customers"), UNSENT)

    async def until_idle(self, *others: FunctionsHost) -> None:
        """Wait until neither the stack's host nor another one works."""

        async def idle() -> bool:
            return not await self._in_flight(*others)

        await self.until(idle)

    async def kill_worker(self) -> HostStatus:
        """SIGKILL the worker; answer what ran just before."""
        return await self.host.kill_worker()

    async def documents(self, container: str, partition: str) -> dict[str, list[dict[str, Any]]]:
        """Everything in a partition, by type."""
        found: dict[str, list[dict[str, Any]]] = {}
        query = self.database.get_container_client(container).query_items("SELECT * FROM c", partition_key=partition)
        async for item in query:
            found.setdefault(item["type"], []).append(item)
        return found

    async def dead_letters(self, queue: str, message_id: str) -> list[ServiceBusReceivedMessage]:
        """What the dead-letter queue of a queue, or of a subscription, holds under a message id."""
        # From the first one on: a receiver goes on where it last looked.
        letters = await self.dead_letter_receivers[queue].peek_messages(max_message_count=250, sequence_number=1)
        return [letter for letter in letters if letter.message_id == message_id]

    def app_log(self) -> str:
        """What the host and the app have printed so far."""
        (log,) = (part.log for part in self.stack.parts if part.name == "host")
        return log.read_text()

    async def requests(self, container: str, partition: str) -> list[str]:
        """What the app asked the database for a partition, in order."""
        records = await self.stack.cosmos.requests(container)
        return [
            record.operation
            for record in records
            if record.partition_key == (partition,) and record.operation not in _OF_THE_DESK
        ]

    async def _in_flight(self, *others: FunctionsHost) -> int:
        own = (await self.stack.functions.status()).in_flight if self.stack.functions else 0
        return own + sum(other.in_flight for other in others)
