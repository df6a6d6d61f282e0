"""What a few messages leave behind, read from broker and database: for `make send`."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

import aiohttp
from azure.core.pipeline.transport import AioHttpTransport
from azure.cosmos.aio import CosmosClient, DatabaseProxy
from azure.cosmos.exceptions import CosmosResourceNotFoundError
from azure.servicebus import ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient

from local.stack import QueueStatistics, ServiceBus
from local.stack.channel import Channel
from local.stack.supervisor import TOPOLOGY
from local.stack.whereabouts import Whereabouts

from .samples import SKU, Samples
from .standstill import until
from .stream.plan import CONTAINER
from .topology import read_topology

LEVEL = "level"
"""The id of an article's level."""
FORGET_SECONDS = 601
"""A second more than the detection window of the queue."""


@dataclass(frozen=True, slots=True)
class Look:
    """How things are at one moment."""

    queue: QueueStatistics
    """The queue of the samples."""
    movements: int
    """How many movements the level of the article has counted."""


class Traces:
    """Of one stack."""

    def __init__(self, broker: ServiceBus, database: DatabaseProxy) -> None:
        self._broker = broker
        self._database = database

    @classmethod
    @asynccontextmanager
    async def of(cls, where: Whereabouts) -> AsyncIterator[Self]:
        """Connected for the length of the block."""
        # The developer's proxy settings are not for an address on this machine.
        transport = AioHttpTransport(use_env_settings=False)
        connection = where.settings["CosmosConnection"]
        async with (
            aiohttp.ClientSession() as session,
            CosmosClient.from_connection_string(connection, transport=transport) as client,
        ):
            channel = Channel("service-bus", where.controls["service-bus"], session)
            database = client.get_database_client(read_topology(TOPOLOGY).database)
            yield cls(ServiceBus(where.settings["ServiceBusConnection"], channel), database)

    async def look(self, samples: Samples) -> Look:
        """How things are now. Raises ControlFailed, AzureError."""
        queue = samples.messages[0][0].queue
        level = await self._read(CONTAINER, LEVEL, SKU)
        return Look((await self._broker.statistics())[queue], level["count"] if level else 0)

    async def until_done(self, samples: Samples, before: Look) -> AsyncIterator[str]:
        """What became of the samples, line by line, as it happens. Raises Standstill, ControlFailed, AzureError."""
        look = partial(self.look, samples)
        sent = before.queue.sent + len(samples.messages)
        await until(look, lambda now: now.queue.sent >= sent and not now.queue.waiting)
        after = (await look()).queue
        for name in ("sent", "dropped_as_duplicate", "completed", "dead_lettered"):
            yield f"  messages {name.replace('_', ' ')}: {getattr(after, name) - getattr(before.queue, name)}"
        order = await self._read("orders", samples.order.order_id, samples.order.order_id)
        yield f"  the order in the database: {_business(order)}"
        async for line in self._dead_letters(samples):
            yield line
        movements = before.movements + (0 if samples.again else len(samples.events))
        await until(look, lambda now: now.movements >= movements)
        yield f"  the stock level of {SKU} in the database: {_business(await self._read(CONTAINER, LEVEL, SKU))}"
        yield (
            "\nService Bus drops duplicates for ten minutes. After that, and always on Event\n"
            "Hubs, the deduplication marker absorbs them. To see it, advance the broker's\n"
            f"clock and resend:\n  {self._forget()}\n  make send AGAIN={samples.number}"
        )

    def _forget(self) -> str:
        return f"curl -d '{{\"advance\": {FORGET_SECONDS}}}' {self._broker.channel.base}/clock"

    async def _dead_letters(self, samples: Samples) -> AsyncIterator[str]:
        queue, ids = samples.messages[0][0].queue, {message.message_id for message, _ in samples.messages}
        async with (
            ServiceBusClient.from_connection_string(self._broker.connection_string) as client,
            client.get_queue_receiver(queue, sub_queue=ServiceBusSubQueue.DEAD_LETTER) as receiver,
        ):
            following = 0
            while page := await receiver.peek_messages(100, sequence_number=following):
                following = (page[-1].sequence_number or 0) + 1
                for each in page:
                    if each.message_id in ids:
                        why = f"{each.dead_letter_reason}: {each.dead_letter_error_description}"
                        yield f"  {each.message_id} in {queue}/$DeadLetterQueue: {why}"

    async def _read(self, container: str, id_: str, partition: str) -> dict[str, Any] | None:
        try:
            return await self._database.get_container_client(container).read_item(id_, partition)
        except CosmosResourceNotFoundError:
            return None


def _business(document: dict[str, Any] | None) -> str:
    """Without what the database adds, and without a marker."""
    said = {name: value for name, value in (document or {}).items() if not name.startswith("_") and name != "marker"}
    return json.dumps(said, ensure_ascii=False) if said else "(not found)"
