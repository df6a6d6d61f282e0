"""Streams the planned events while workers die, has a partition read again, and waits until nothing is left to do."""

import asyncio
from dataclasses import asdict
from functools import partial
from typing import Self

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubProducerClient

from ..crash import Trap, hold_commit
from ..parameters import Parameters
from ..reader import Reader
from ..stage import Balance, Stage
from ..standstill import until
from ..summary import Counts
from ..words import counted
from .evidence import gather_evidence
from .ledger import reckon, rows, wrong_levels
from .plan import CONSUMER, CONTAINER, HUB, Batch, Plan, draw, outlook

SEND_SECONDS = 20.0
"""A batch takes milliseconds; the first opens a link, which takes a second."""


class StreamStory:
    """Stock movements: told, and proved."""

    name = "Stock (Event Hubs)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = plan.crashes
        self.messages = plan.fates().total()

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story of this size."""
        size = asdict(parameters)
        del size["orders"]
        return cls(draw(**size))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan) if self._plan.batches else ""

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`: until every checkpoint is at its partition's end. Raises Standstill, ControlFailed,
        EventHubError, AzureError.
        """
        connection = stage.stack.event_hubs.connection_string
        async with (
            EventHubProducerClient.from_connection_string(connection, eventhub_name=HUB) as producer,
            Reader.of(stage.stack, HUB) as reader,
        ):
            await _Telling(stage, producer, reader, self._plan).tell()

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        evidence = await gather_evidence(stage, self._plan.effects.total())
        ledger = reckon(self._plan, evidence)
        parked = len(evidence.parked)
        counts = Counts(ledger.sent, ledger.sent - ledger.processed - parked, parked, ledger.lost, ledger.doubled)
        return Balance(
            "read from stream, database and storage",
            rows(self._plan, ledger),
            {"events": asdict(ledger)},
            counts,
            wrong_levels(ledger),
        )


class _Telling:
    """One run."""

    def __init__(self, stage: Stage, producer: EventHubProducerClient, reader: Reader, plan: Plan) -> None:
        self._stack = stage.stack
        self._progress = stage.progress
        self._producer = producer
        self._reader = reader
        self._plan = plan
        self._stage = stage

    async def tell(self) -> None:
        for batch in self._plan.batches:
            if self._stage.kills.count >= self._plan.crashes:
                await self._stage.charge_held.wait()  # the remaining events keep the worker busy during the outage
            if batch.crash is None:
                await self._send(batch)
            else:
                spring = partial(hold_commit, self._stack.cosmos, batch.crash, partial(self._send, batch), CONTAINER)
                await self._stage.kills.join(Trap(f"{StreamStory.name}: {batch.crash} a commit", spring))
        await self._stage.kills.finished.wait()
        await until(self._reader.look, lambda now: now.is_idle)
        self._stage.stock_recorded.set()
        await self._read_again(self._plan.kept)

    async def _send(self, batch: Batch) -> None:
        async with asyncio.timeout(SEND_SECONDS):
            together = await self._producer.create_batch(partition_key=batch.key)
            for event in batch.events:
                sent = EventData(event.body)
                if event.message_id is not None:
                    sent.message_id = event.message_id
                sent.content_type = "application/json"
                together.add(sent)
            await self._producer.send_batch(together)

    async def _read_again(self, kept: float) -> None:
        """Send the fullest partition back to an old checkpoint, as an operator or a lost checkpoint would."""
        partition = max((await self._reader.look()).hub.partitions, key=lambda each: each.events)
        first = int(kept * partition.events)
        again = partition.events - first
        self._progress.say(f"Replaying {counted(again, 'event')} of partition {partition.id} from an old checkpoint.")
        await self._reader.rewind(CONSUMER, partition.id, first - 1)
        await until(self._reader.look, lambda now: now.is_idle)
