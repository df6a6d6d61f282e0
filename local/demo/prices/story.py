"""Tells prices, many of them late, has all of them read again, and waits until nothing is left to do."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict
from typing import Self

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient

from ..parameters import Parameters
from ..reader import NOTHING_READ, Reader
from ..report import read_seconds
from ..stage import Balance, Stage
from ..standstill import until
from ..stream.evidence import parked_events
from ..summary import Counts
from .ledger import reckon, rows
from .plan import CONSUMER, CONTAINER, HUB, Plan, Price, draw, outlook

SEND_SECONDS = 20.0
"""A batch takes milliseconds; the first opens a link, which takes a second."""


class PriceStory:
    """Prices: told, and proved."""

    name = "Prices (latest state)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = 0
        self.messages = plan.events

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story of this size."""
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan) if self._plan.batches else ""

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`. Raises Standstill, ControlFailed, EventHubError, AzureError."""
        connection = stage.stack.event_hubs.connection_string
        async with (
            EventHubProducerClient.from_connection_string(connection, eventhub_name=HUB) as producer,
            Reader.of(stage.stack, HUB) as reader,
        ):
            for batch in self._plan.batches:
                await _send(producer, batch)
            await stage.kills.finished.wait()
            await until(reader.look, lambda now: now.is_idle)
            for partition in (await reader.look()).hub.partitions:
                if partition.events:
                    await reader.rewind(CONSUMER, partition.id, NOTHING_READ)
            await until(reader.look, lambda now: now.is_idle)

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        async with asyncio.timeout(read_seconds(len(self._plan.newest))):
            hub = (await stage.stack.event_hubs.statistics())[HUB]
            documents = await stage.documents(CONTAINER)
            parked = len([each async for each in parked_events(stage.stack, CONSUMER)])
        ledger = reckon(self._plan, hub, documents)
        # Revisions count up from 1, so an article's stored version is the number of its distinct prices.
        distinct = sum(each.content["version"] for each in documents)
        counts = Counts(ledger.sent, ledger.sent - distinct - parked, parked, ledger.wrong, ledger.overwritten_by_older)
        return Balance("read from prices and database", rows(self._plan, ledger), {"prices": asdict(ledger)}, counts)


async def _send(producer: EventHubProducerClient, prices: Sequence[Price]) -> None:
    async with asyncio.timeout(SEND_SECONDS):
        together = await producer.create_batch(partition_key=prices[0].sku)
        for price in prices:
            event = EventData(price.body)
            event.content_type = "application/json"
            together.add(event)
        await producer.send_batch(together)
