"""Queues healthy deposits behind failing ones, removes the causes of the failures, and then floods one account.

The app in `app/` runs on a stack of its own. The sample and its topology are therefore untouched, and the kills, the
outage and the clock changes of the other scenarios cannot distort the measurements.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from azure.cosmos.aio import ContainerProxy
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import QueueStatistics, Stack
from local.stack.launcher import ROOT

from ..bus import CLOCK_MARGIN_SECONDS, SEND_SECONDS
from ..database import open_database
from ..parameters import Parameters
from ..producers import body
from ..stage import Balance, Stage
from ..standstill import until
from ..whole import while_whole
from .ledger import Evidence, reckon
from .plan import BUSY_ACCOUNT, Deposit, Plan, draw

APP = Path(__file__).with_name("app")
QUEUE, DATABASE, CONTAINER = "deposits", "bank", "accounts"
LOCK_SECONDS = 60
"""The queue's `lockDuration` in app/topology.json."""
BUSY_DELAY_MS = 20
"""Added to each request for the busy account, so that its invocations overlap even if the machine is short of CPU."""


class DepositStory:
    name = "Failing handlers, busy key"
    kills = 0
    messages = 0
    """The progress line counts only the messages on the sample's brokers."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._found = Evidence()

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        plan = self._plan
        return (
            f"{len(plan.healthy)} deposits are queued behind {len(plan.failing)} that fail;"
            f" then {len(plan.busy)} go to one account."
        )

    async def tell(self, stage: Stage) -> None:
        settings = {"PYTHONPATH": str(ROOT)}
        async with (
            Stack.running(
                app_dir=APP, topology=APP / "topology.json", settings=settings, logs=stage.logs / QUEUE
            ) as stack,
            open_database(stack, replace(stage.topology, database=DATABASE)) as database,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
            client.get_queue_sender(QUEUE) as sender,
        ):
            await while_whole(stack, self._run(_Bank(stack, sender, database.get_container_client(CONTAINER))))

    async def balance(self, stage: Stage) -> Balance:  # noqa: ARG002 - `tell` has read the evidence from its own stack
        return reckon(self._plan, self._found)

    async def _run(self, bank: "_Bank") -> None:
        plan, found = self._plan, self._found
        await bank.open([*plan.healthy, *plan.busy], cents=0)
        await bank.open(plan.broken)
        await bank.send([*plan.failing, *plan.healthy, *plan.copies])
        await bank.until_waiting(len(plan.failing))
        found.waiting_meanwhile = (await bank.counts()).waiting
        found.applied_meanwhile = (await bank.cents()).total()

        await bank.open(plan.failing, cents=0)
        await until(bank.stack.host.status, lambda host: not host.in_flight)
        await bank.stack.service_bus.advance_clock(LOCK_SECONDS + CLOCK_MARGIN_SECONDS)  # Released messages return.
        await bank.until_waiting(0)

        before = len(await bank.stack.cosmos.requests(CONTAINER))
        await bank.stack.cosmos.fault(partition_key=BUSY_ACCOUNT, delay_ms=BUSY_DELAY_MS, times=None)
        await bank.send(plan.busy)
        await bank.until_waiting(0)
        found.busy_requests = len(await bank.stack.cosmos.requests(CONTAINER)) - before

        queue, found.cents = await bank.counts(), await bank.cents()
        found.sent, found.completed, found.dead_lettered = queue.sent, queue.completed, queue.dead_lettered


@dataclass(frozen=True, slots=True)
class _Bank:
    """A client of the deposit app's queue and container."""

    stack: Stack
    sender: ServiceBusSender
    accounts: ContainerProxy

    async def open(self, deposits: Iterable[Deposit], **fields: int) -> None:
        """Create or overwrite the balance of each account that these deposits go to."""
        for account in {deposit.account for deposit in deposits}:
            await self.accounts.upsert_item({"id": "balance", "account": account, **fields})

    async def send(self, deposits: Sequence[Deposit]) -> None:
        messages = [
            ServiceBusMessage(body({"account": one.account, "cents": 1}), message_id=one.id) for one in deposits
        ]
        async with asyncio.timeout(SEND_SECONDS):
            await self.sender.send_messages(messages)

    async def counts(self) -> QueueStatistics:
        return (await self.stack.service_bus.statistics())[QUEUE]

    async def until_waiting(self, at_most: int) -> None:
        """Wait until no more than this many messages are unsettled. Raises `Standstill` if the number stops falling."""

        async def waiting() -> dict[str, int]:
            return {QUEUE: (await self.counts()).waiting}

        await until(waiting, lambda now: now[QUEUE] <= at_most)

    async def cents(self) -> Counter[str]:
        balances = self.accounts.query_items("SELECT * FROM c WHERE c.id = 'balance'")
        return Counter({balance["account"]: balance.get("cents", 0) async for balance in balances})
