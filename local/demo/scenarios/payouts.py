"""The worker of a `once` function is killed just before one transfer, and just after another.

The function cannot know which of the two was made, so it parks both messages. The scenario then acts as the operator:
it asks the bank, resolves each key, and has the messages sent again. The function is in `payouts_app/`, and runs on a
stack of its own.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import aclosing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from azure.cosmos.aio import ContainerProxy
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import Stack
from local.stack.launcher import ROOT
from shared.app import Runtime
from shared.idempotency.effects.declaration import Done
from shared.idempotency.identity.keys import DeduplicationKey
from shared.idempotency.markers.marker import FIELD
from shared.idempotency.once import SOURCE, Once
from shared.idempotency.storage.store import Replace

from ..context import Context
from ..database import cosmos_client
from ..evidence import Evidence
from ..kills import Moment, hold_commit
from ..messages import encode
from ..parameters import Parameters
from ..payouts_app.function_app import app
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import Scenario
from ..waiting import deadline, until, while_running

APP = Path(__file__).parent.with_name("payouts_app")
FUNCTION = "pay-out"
QUEUE = "payouts"
CONTAINER = "transfers"
PAST_LOCK_SECONDS = 61
"""Longer than the queue's `lockDuration` in the app's topology.json."""

HEALTHY = [f"payout-{n}" for n in range(20)]
INTERRUPTED: Mapping[str, Moment] = {"killed-before": "before", "killed-after": "after"}


class Payouts(Scenario):
    name = "Payouts (@app.once)"
    ledger_key = "payouts"
    description = f"{len(HEALTHY)} payouts are made; then their worker is killed during {len(INTERRUPTED)} more."

    def __init__(self, parameters: Parameters) -> None:
        self.copies = parameters.random().sample(HEALTHY, round(parameters.duplicates * len(HEALTHY)))
        # `run` takes these measurements before its stack stops.
        self.sent = self.completed = self.dead_lettered = self.stopped = 0
        self.transfers: Counter[str] = Counter()

    async def run(self, context: Context) -> None:
        async with (
            Stack.running(
                app_dir=APP,
                azurite=True,
                topology=APP / "topology.json",
                settings={"PYTHONPATH": str(ROOT)},
                logs=context.logs / QUEUE,
            ) as stack,
            cosmos_client(stack.cosmos.connection_string) as cosmos,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
            client.get_queue_sender(QUEUE) as sender,
            aclosing(Runtime(app, stack.services.settings())) as runtime,
        ):
            bank = cosmos.get_database_client("bank").get_container_client(CONTAINER)
            keys = runtime.once(app.declarations.once[FUNCTION].declaration)
            await while_running(stack, self._measure(stack, sender, bank, keys))

    async def _measure(self, stack: Stack, sender: ServiceBusSender, bank: ContainerProxy, keys: Once) -> None:
        await _send(sender, HEALTHY + self.copies)
        await _until_empty(stack)

        await _kill_during_transfers(stack, sender, keys)
        await _until_empty(stack)

        self.stopped = await _resolve_stopped_keys(keys, paid=await _transfers(bank))
        await _send(sender, INTERRUPTED)
        await _until_empty(stack)

        queue = (await stack.service_bus.statistics())[QUEUE]
        self.sent = queue.sent
        self.completed = queue.completed
        self.dead_lettered = queue.dead_lettered
        self.transfers = await _transfers(bank)

    def check(self, evidence: Evidence) -> Report:  # noqa: ARG002 - the evidence is that of the sample's stack
        expected = Counter([*HEALTHY, *INTERRUPTED])
        lost, doubled = lost_and_doubled(expected, self.transfers)
        absorbed = self.completed - self.transfers.total()
        repeats = len(self.copies) + len(INTERRUPTED)

        rows = [
            Row("messages sent", self.sent, expected.total() + repeats, key="sent"),
            Row("keys stopped by the kill", self.stopped, len(INTERRUPTED), key="stopped"),
            Row("duplicates absorbed", absorbed, repeats),
            Row("dead-lettered", self.dead_lettered, 0),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        summary = Summary(self.sent, absorbed, self.dead_lettered, lost, doubled)
        return Report("read from the broker and the bank", rows, summary)


async def _kill_during_transfers(stack: Stack, sender: ServiceBusSender, keys: Once) -> None:
    for payout, moment in INTERRUPTED.items():
        await hold_commit(stack.cosmos, moment, partial(_send, sender, [payout]), CONTAINER, payout)

    killed = await stack.host.kill_worker()
    await stack.cosmos.clear_faults()
    await stack.cosmos.release()

    for payout in INTERRUPTED:
        await _expire_claim(keys, payout)
    await stack.host.wait_running(after=killed)
    await stack.service_bus.advance_clock(PAST_LOCK_SECONDS)


async def _expire_claim(keys: Once, payout: str) -> None:
    """Save the 90 seconds for which a redelivery would wait for the killed worker."""
    found = await keys.read(_key_of(payout))
    if found and (claim := found[1].claim):
        document, marker = found
        expired = replace(marker, claim=replace(claim, until=datetime.now(UTC) - timedelta(minutes=5)))
        write = Replace(document.id, {**document.body, FIELD: expired.to_json()}, document.etag, ttl=document.ttl)
        partition, _ = keys.place_of(marker.key)
        await keys.store.commit(partition, [write])


async def _resolve_stopped_keys(keys: Once, paid: Counter[str]) -> int:
    """Do what `effects resolve` does, and return the number of stopped keys."""
    stopped = 0
    for payout in INTERRUPTED:
        found = await keys.read(_key_of(payout))
        if found and (claim := found[1].claim) and claim.refusal:
            document, marker = found
            await keys.resolve(marker, document.etag, Done(None) if paid[payout] else None)
            stopped += 1
    return stopped


def _key_of(payout: str) -> str:
    return DeduplicationKey.of(FUNCTION, SOURCE, payout).digest


async def _send(sender: ServiceBusSender, payouts: Iterable[str]) -> None:
    messages = [ServiceBusMessage(encode({"payout": payout, "cents": 100})) for payout in payouts]
    async with deadline(f"queue {QUEUE} to accept messages"):
        await sender.send_messages(messages)


async def _until_empty(stack: Stack) -> None:
    async def waiting() -> int:
        return (await stack.service_bus.statistics())[QUEUE].waiting

    await until(waiting, lambda count: not count, "Payouts waiting")


async def _transfers(bank: ContainerProxy) -> Counter[str]:
    transfers = bank.query_items("SELECT * FROM c", continuation_token_limit=4)
    return Counter([transfer["payout"] async for transfer in transfers])
