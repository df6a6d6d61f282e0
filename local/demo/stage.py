"""What a story of the run is, what it is given, and what it answers.

A story is a folder of this one: its plan (which messages, and what has to become of each), how it is told, where it
reads the evidence, and the rows of its ledger. `stories.py` lists them all.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from azure.cosmos.aio import DatabaseProxy

from local.stack import Stack

from .bus import Bus
from .crash import Kills
from .database import read_documents
from .documents import Document
from .progress import Progress
from .report import Row
from .summary import Counts
from .topology import Topology


@dataclass(frozen=True, slots=True)
class Stage:
    """Where stories are told."""

    stack: Stack
    """Everything that runs."""
    topology: Topology
    """What the app says of its queues and containers."""
    progress: Progress
    """What a person sees meanwhile."""
    database: DatabaseProxy
    bus: Bus
    kills: Kills
    logs: Path
    """The folder for the logs of any process that a scenario starts."""
    charge_held: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the provider withholds its response. The outage follows, so that the two waits overlap."""
    orders_placed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once every queued order is processed."""
    stock_recorded: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once every stock movement is processed."""
    _documents: dict[str, list[Document]] = field(default_factory=dict)

    async def documents(self, *containers: str) -> list[Document]:
        """The final contents of these containers, each read once for all ledgers."""
        for container in set(containers) - self._documents.keys():
            self._documents[container] = await read_documents(self.database, self.topology, container)
        return [document for container in containers for document in self._documents[container]]


@dataclass(frozen=True, slots=True)
class Balance:
    """What was found after the run beside what has to be there."""

    source: str
    """Where it was read; heads the rows."""
    rows: Sequence[Row]
    """In reading order."""
    ledger: Mapping[str, Any]
    """The same for programs: the members of ledger.json that are this story's."""
    counts: Counts
    """The scenario's row in the summary."""
    faults: Sequence[str] = ()
    """What no row can say, one sentence each."""
    notes: Sequence[str] = ()
    """Measurements that are printed below the summary, one sentence each."""


class Story(Protocol):
    """One kind of traffic: told while things break, then proved."""

    name: str
    """In the summary."""
    kills: int
    """How often `tell` joins a kill."""
    messages: int
    """How many messages or events it sends to a broker, for the progress line."""

    @property
    def outlook(self) -> str:
        """What is going to happen, for a person; empty when nothing is."""
        ...

    async def tell(self, stage: Stage) -> None:
        """Send everything, concurrently with the other stories. Raises Standstill, and what clients raise."""
        ...

    async def balance(self, stage: Stage) -> Balance:
        """Read the evidence and hold it against the plan. Raises TimeoutError, and what clients raise."""
        ...
