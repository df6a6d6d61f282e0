"""Reads, after the run, what broker, database and storage have to say. The real SDKs ask; the app is not asked."""

import asyncio
from collections.abc import AsyncIterator

from azure.core.exceptions import ResourceNotFoundError
from azure.data.tables.aio import TableClient
from azure.storage.blob.aio import ContainerClient

from local.stack import Stack

from ..report import read_seconds
from ..stage import Stage
from .ledger import Evidence, Parked
from .plan import CONSUMER, CONTAINER, HUB

PARKED_ROWS = "ParkedEvents"
PARKED_BODIES = "parked-events"


async def gather_evidence(stage: Stage, expected: int) -> Evidence:
    """Read everything about so many documents. Raises TimeoutError, and what the SDKs and control clients raise."""
    stack = stage.stack
    async with asyncio.timeout(read_seconds(expected)):
        return Evidence(
            hub=(await stack.event_hubs.statistics())[HUB],
            consumer_groups=len(stage.topology.consumer_groups[HUB]),
            requests=await stack.cosmos.requests(CONTAINER),  # before our own are among them
            documents=await stage.documents(CONTAINER),
            parked=[parked async for parked in parked_events(stack, CONSUMER)],
        )


async def parked_events(stack: Stack, consumer: str) -> AsyncIterator[Parked]:
    """All rows of the consumer; none when nothing was ever parked, for then there is no table."""
    storage = stack.services.settings()["AzureWebJobsStorage"]
    table = TableClient.from_connection_string(storage, PARKED_ROWS)
    bodies = ContainerClient.from_connection_string(storage, PARKED_BODIES)
    async with table, bodies:
        try:
            async for row in table.list_entities():
                if row["Consumer"] != consumer:
                    continue
                blob = row.get("BodyBlob")
                body = await (await bodies.download_blob(blob)).readall() if blob else row["Body"]
                yield Parked(row["Reason"], body)
        except ResourceNotFoundError as error:
            if getattr(error, "error_code", None) != "TableNotFound":  # the SDK adds it
                raise
