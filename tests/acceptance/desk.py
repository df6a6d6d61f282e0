"""The driver of the acceptance tests: it sends messages, injects faults, and inspects the broker and the database."""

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
"""The subscription that the payment consumer reads."""
LOCK_SECONDS = 61
"""One second more than the queues' lock duration. Advancing the broker's clock by this much expires every lock."""
ENDINGS = ("crash", "lost-instance")
"""A crash fails the running invocations. A lost instance leaves them without a result."""
WINDOW_SECONDS = 601
"""One second more than the broker's duplicate detection window."""
UNSENT = "SELECT VALUE COUNT(1) FROM c WHERE c.type = 'outbox' AND IS_DEFINED(c.unsent)"
_QUERY_OPERATIONS = ("Query", "QueryPlan")
"""Cosmos DB operations that `Desk.requests` omits, so that the tests' own queries are not counted as the app's."""
_DEADLINE_SECONDS = 90
"""The timeout for every wait. It is far longer than any passing test needs."""
_POLL_SECONDS = 0.02
_LONGEST_POLL_SECONDS = 0.2
"""The polling interval grows up to this limit. Each poll makes several SDK requests, so fast polling wastes CPU."""


@dataclass(frozen=True, slots=True)
class Desk:
    """Sends messages to the local services and inspects them through the Azure SDKs. Create it with `Desk.at`."""

    stack: Stack
    senders: dict[str, ServiceBusSender]
    """The senders, by queue or topic name."""
    dead_letter_receivers: dict[str, ServiceBusReceiver]
    """The receivers of the dead-letter queues, by queue or subscription name."""
    database: Any
    """The Cosmos DB SDK's client for the sample's database."""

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
        await self.senders[queue].send_messages(ServiceBusMessage(body, message_id=message_id, **properties))

    async def resend(self, queue: str, body: bytes, message_id: str, **properties: Any) -> None:
        """Send a message after the duplicate detection window has passed, so that the broker does not drop it."""
        await self.stack.service_bus.advance_clock(WINDOW_SECONDS)
        await self.send(queue, body, message_id, **properties)

    async def expire_locks(self) -> None:
        """Expire all message locks, so that the broker redelivers the locked messages."""
        await self.stack.service_bus.advance_clock(LOCK_SECONDS)

    async def until(self, condition: Callable[[], Awaitable[Any]]) -> Any:
        """Poll until `condition` returns a truthy value, and return that value."""
        pause = _POLL_SECONDS
        async with asyncio.timeout(_DEADLINE_SECONDS):
            while not (result := await condition()):
                await asyncio.sleep(pause)
                pause = min(pause + _POLL_SECONDS, _LONGEST_POLL_SECONDS)
            return result

    async def hold_commits(self, partition: str, **fault: Unpack[Fault]) -> None:
        """Make every commit to a partition hang, including retries, until `release_all` is called.

        By default, the database executes a hanging commit only after it is released.
        """
        await self.stack.cosmos.fault(
            **{"operation": "Batch", "partition_key": partition, "when": "before", "hold": True, "times": None, **fault}
        )

    async def hold_feed(self, container: str) -> None:
        """Make reads of a container's change feed hang until `release_all` is called."""
        await self.stack.cosmos.fault(operation="ChangeFeed", container=container, hold=True, times=None)

        async def held() -> bool:
            return any(
                (hold["operation"], hold["container"]) == ("ChangeFeed", container)
                for hold in await self.stack.cosmos.holds()
            )

        await self.until(held)

    async def until_held(self, partition: str, number: int = 1) -> None:
        """Wait until an injected fault is blocking at least `number` database requests for a partition."""

        async def held() -> bool:
            holds = await self.stack.cosmos.holds()
            return sum(hold["partition_key"] == [partition] for hold in holds) >= number

        await self.until(held)

    async def release_all(self) -> None:
        """Clear all injected database faults, and let the hanging requests continue."""
        await self.stack.cosmos.clear_faults()
        await self.stack.cosmos.release()

    async def until_empty(self) -> None:
        """Wait until all queues are empty and no function is running."""

        async def empty() -> bool:
            queues = (await self.stack.service_bus.statistics()).values()
            return not any(queue.waiting for queue in queues) and not (await self.host.status()).in_flight

        await self.until(empty)

    async def until_quiet(self, *others: FunctionsHost) -> None:
        """Wait until all queues, the outbox and all subscriptions are empty, and no host is running a function."""

        async def quiet() -> bool:
            # A subscriber can publish too, so the outbox counts as empty only if no message was completed meanwhile.
            before = await self.stack.service_bus.statistics()
            if any(queue.waiting for queue in before.values()) or await self.unsent():
                return False
            after = await self.stack.service_bus.statistics()
            if any(queue.waiting or queue.completed != before[name].completed for name, queue in after.items()):
                return False
            return not await self._in_flight(*others)

        await self.until(quiet)

    async def unsent(self) -> int:
        """Count the outbox messages that are waiting to be sent, except those set aside for an operator to resolve."""
        return await count_documents(self.database, ("orders", "customers"), UNSENT)

    async def until_idle(self, *others: FunctionsHost) -> None:
        """Wait until no function is running on the main Functions host or on any host in `others`."""

        async def idle() -> bool:
            return not await self._in_flight(*others)

        await self.until(idle)

    async def kill_worker(self) -> HostStatus:
        """Kill the worker with SIGKILL, and return the host's status from just before the kill."""
        return await self.host.kill_worker()

    async def end_worker(self, ending: str) -> HostStatus:
        """End the worker in one of the `ENDINGS`, and return the host's status from just before."""
        return await (self.host.kill_worker() if ending == "crash" else self.host.lose_instance())

    async def documents(self, container: str, partition: str) -> dict[str, list[dict[str, Any]]]:
        """Return all documents of a partition, grouped by type."""
        found: dict[str, list[dict[str, Any]]] = {}
        query = self.database.get_container_client(container).query_items(
            "SELECT * FROM c", partition_key=partition, continuation_token_limit=4
        )
        async for item in query:
            found.setdefault(item["type"], []).append(item)
        return found

    async def dead_letters(self, queue: str, message_id: str) -> list[ServiceBusReceivedMessage]:
        """Return the dead-lettered messages of a queue or subscription that have this message id."""
        # Without a sequence number, the receiver would continue from its previous peek.
        letters = await self.dead_letter_receivers[queue].peek_messages(max_message_count=250, sequence_number=1)
        return [letter for letter in letters if letter.message_id == message_id]

    def app_log(self) -> str:
        """Return the output of the host and the app so far."""
        (log,) = (part.log for part in self.stack.parts if part.name == "host")
        return log.read_text()

    async def requests(self, container: str, partition: str) -> list[str]:
        """Return the names of the Cosmos DB operations on a partition, oldest first. Queries are omitted."""
        records = await self.stack.cosmos.requests(container)
        return [
            record.operation
            for record in records
            if record.partition_key == (partition,) and record.operation not in _QUERY_OPERATIONS
        ]

    async def _in_flight(self, *others: FunctionsHost) -> int:
        own = (await self.stack.functions.status()).in_flight if self.stack.functions else 0
        return own + sum(other.in_flight for other in others)
