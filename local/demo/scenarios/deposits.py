"""Healthy deposits pass failing ones, and the deposits to one busy account share their commits.

The consumer is in `deposits_app/`, so that the sample needs no deliberate bug. It runs on a stack of its own, where the
kills, the outage and the clock changes of the other scenarios cannot distort the measurements.
"""

from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from azure.cosmos.aio import ContainerProxy
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import Stack

from ..context import BareContext
from ..database import cosmos_client
from ..evidence import Evidence
from ..messages import encode
from ..parameters import Parameters
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import STANDALONE_SETTINGS, Standalone
from ..waiting import deadline, until, until_idle, while_running

APP = Path(__file__).parent.with_name("deposits_app")
QUEUE = "deposits"
CONTAINER = "accounts"
PAST_LOCK_SECONDS = 61
"""Longer than the queue's `lockDuration` in the app's topology.json."""
BUSY_DELAY_MS = 20
"""Added to each request for the busy account, so that its invocations overlap even if the machine is short of CPU."""
REQUESTS_ALONE = 2
"""A deposit that shares nothing costs one read and one commit."""


class Deposit(NamedTuple):
    """Each adds one cent, so a balance is the number of deposits that were applied to it."""

    id: str
    account: str


UNOPENED = [Deposit(f"unopened-{n}", f"unopened-{n}") for n in range(12)]
"""Their accounts do not exist yet, so the handler raises `TransientFailure`."""
BROKEN = [Deposit(f"broken-{n}", f"broken-{n}") for n in range(12)]
"""Their accounts lack a field, so the handler raises `KeyError`."""
FAILING = UNOPENED + BROKEN
"""They outnumber the function's 16 slots. If they all waited there, the queue would stop."""
HEALTHY = [Deposit(f"healthy-{n}", f"healthy-{n % 25}") for n in range(100)]
BUSY = [Deposit(f"busy-{n}", "busy") for n in range(160)]


class Deposits(Standalone):
    name = "Failing handlers, busy key"
    ledger_key = "deposits"
    description = (
        f"{len(HEALTHY)} deposits are queued behind {len(FAILING)} that fail; then {len(BUSY)} go to one account."
    )

    def __init__(self, parameters: Parameters) -> None:
        self.copies = parameters.random().sample(HEALTHY, round(parameters.duplicates * len(HEALTHY)))
        # `run` takes these measurements before its stack stops.
        self.applied_meanwhile = self.waiting_meanwhile = self.busy_requests = 0
        self.sent = self.completed = self.dead_lettered = 0
        self.balances: Counter[str] = Counter()

    async def run(self, context: BareContext) -> None:
        async with (
            Stack.running(
                app_dir=APP,
                without=("event-hubs", "payments"),
                topology=APP / "topology.json",
                settings=STANDALONE_SETTINGS,
                logs=context.logs / QUEUE,
            ) as stack,
            cosmos_client(stack.cosmos.connection_string) as cosmos,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
            client.get_queue_sender(QUEUE) as sender,
        ):
            accounts = cosmos.get_database_client("bank").get_container_client(CONTAINER)
            await while_running(stack, self._measure(stack, sender, accounts))

    async def _measure(self, stack: Stack, sender: ServiceBusSender, accounts: ContainerProxy) -> None:
        async def waiting() -> dict[str, int]:
            return {QUEUE: (await stack.service_bus.statistics())[QUEUE].waiting}

        await _open_accounts(accounts, HEALTHY + BUSY, cents=0)
        await _open_accounts(accounts, BROKEN)
        await _send(sender, FAILING + HEALTHY + self.copies)
        await until(waiting, lambda now: now[QUEUE] <= len(FAILING), "Messages waiting")
        self.waiting_meanwhile = (await waiting())[QUEUE]
        self.applied_meanwhile = (await _balances(accounts)).total()

        await _open_accounts(accounts, FAILING, cents=0)
        await until_idle(stack)
        await stack.service_bus.advance_clock(PAST_LOCK_SECONDS)  # Released messages return.
        await until(waiting, lambda now: not now[QUEUE], "Messages waiting")

        requests_before = len(await stack.cosmos.requests(CONTAINER))
        await stack.cosmos.fault(partition_key="busy", delay_ms=BUSY_DELAY_MS, times=None)
        await _send(sender, BUSY)
        await until(waiting, lambda now: not now[QUEUE], "Messages waiting")
        self.busy_requests = len(await stack.cosmos.requests(CONTAINER)) - requests_before

        queue = (await stack.service_bus.statistics())[QUEUE]
        self.sent, self.completed, self.dead_lettered = queue.sent, queue.completed, queue.dead_lettered
        self.balances = await _balances(accounts)

    def check(self, evidence: Evidence) -> Report:  # noqa: ARG002 - the evidence is that of the sample's stack
        expected = Counter(deposit.account for deposit in FAILING + HEALTHY + BUSY)
        lost, doubled = lost_and_doubled(expected, self.balances)
        absorbed = self.completed - self.balances.total()
        applied = self.applied_meanwhile
        requests = self.busy_requests / len(BUSY)
        rows = [
            Row("messages sent", self.sent, expected.total() + len(self.copies), key="sent"),
            Row("healthy deposits applied during the failures", applied, len(HEALTHY), key="applied_during_failures"),
            Row("failing deposits waiting meanwhile", self.waiting_meanwhile, len(FAILING), key="failing"),
            Row("store requests per message on the busy key", requests, key="store_requests_per_message_on_busy_key"),
            Row("duplicates absorbed", absorbed, len(self.copies)),
            Row("dead-lettered", self.dead_lettered, 0),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        notes = [
            f"{len(BUSY)} deposits to one account cost {requests:.2f} store requests each ({REQUESTS_ALONE} if alone).",
        ]
        summary = Summary(self.sent, absorbed, self.dead_lettered, lost, doubled)
        return Report("read from the broker and the database", rows, summary, notes=notes)


async def _open_accounts(accounts: ContainerProxy, deposits: Iterable[Deposit], **fields: int) -> None:
    """Create or overwrite the balance of each account that these deposits go to."""
    for account in {deposit.account for deposit in deposits}:
        await accounts.upsert_item({"id": "balance", "account": account, **fields})


async def _send(sender: ServiceBusSender, deposits: Iterable[Deposit]) -> None:
    messages = [
        ServiceBusMessage(encode({"account": each.account, "cents": 1}), message_id=each.id) for each in deposits
    ]
    async with deadline(f"queue {QUEUE} to accept messages"):
        await sender.send_messages(messages)


async def _balances(accounts: ContainerProxy) -> Counter[str]:
    balances = accounts.query_items("SELECT * FROM c WHERE c.id = 'balance'", continuation_token_limit=4)
    return Counter({balance["account"]: balance.get("cents", 0) async for balance in balances})
