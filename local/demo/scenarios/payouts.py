"""The worker of a `once` function is killed just before one transfer, and just after another.

The function cannot know which of the two was made, so it parks both messages. The scenario then acts as the operator:
it asks the bank, resolves each key, and resubmits the messages. The function is in `payouts_app/`, and runs on a
stack of its own.
"""

import asyncio
import json
import os
from asyncio.subprocess import PIPE
from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from azure.cosmos.aio import ContainerProxy
from azure.data.tables.aio import TableClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.stack import Stack
from local.stack.launcher import module

from ..context import BareContext
from ..database import cosmos_client
from ..evidence import Evidence
from ..kills import Moment, hold_commit
from ..messages import encode
from ..parameters import Parameters
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import STANDALONE_SETTINGS, Standalone
from ..waiting import Stalled, deadline, until, while_running

APP = Path(__file__).parent.with_name("payouts_app")
FUNCTION = "pay-out"
QUEUE = "payouts"
CONTAINER = "transfers"
PAST_LOCK_SECONDS = 61
"""Longer than the queue's `lockDuration` in the app's topology.json."""
WHY = ("--why", "The bank's statement shows which transfers were made.")

HEALTHY = [f"payout-{n}" for n in range(20)]
INTERRUPTED: Mapping[str, Moment] = {"killed-before": "before", "killed-after": "after"}
RESUBMITTED = 1
"""The command sends no copy of the payout that was made."""


class Payouts(Standalone):
    name = "Payouts (@app.once)"
    ledger_key = "payouts"
    description = f"{len(HEALTHY)} payouts are made; then their worker is killed during {len(INTERRUPTED)} more."

    def __init__(self, parameters: Parameters) -> None:
        self.copies = parameters.random().sample(HEALTHY, round(parameters.duplicates * len(HEALTHY)))
        # `run` takes these measurements before its stack stops.
        self.sent = self.completed = self.dead_lettered = self.stopped = 0
        self.transfers: Counter[str] = Counter()

    async def run(self, context: BareContext) -> None:
        async with (
            Stack.running(
                app_dir=APP,
                azurite=True,
                without=("event-hubs", "payments"),
                topology=APP / "topology.json",
                settings=STANDALONE_SETTINGS,
                logs=context.logs / QUEUE,
            ) as stack,
            cosmos_client(stack.cosmos.connection_string) as cosmos,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
            client.get_queue_sender(QUEUE) as sender,
        ):
            bank = cosmos.get_database_client("bank").get_container_client(CONTAINER)
            settings = _write_settings(stack, context.logs / QUEUE / "settings.json")
            await while_running(stack, self._measure(stack, sender, bank, settings))

    async def _measure(self, stack: Stack, sender: ServiceBusSender, bank: ContainerProxy, settings: Path) -> None:
        await _send(sender, HEALTHY + self.copies)
        await _until_empty(stack)

        await _kill_during_transfers(stack, sender)
        await _until_empty(stack)

        self.stopped = await _repair(settings, paid=await _transfers(bank))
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
        absorbed = self.completed - self.transfers.total() - RESUBMITTED
        repeats = len(self.copies) + len(INTERRUPTED)

        rows = [
            Row("messages sent", self.sent, expected.total() + repeats + RESUBMITTED, key="sent"),
            Row("keys stopped by the kill", self.stopped, len(INTERRUPTED), key="stopped"),
            Row("duplicates absorbed", absorbed, repeats),
            Row("dead-lettered", self.dead_lettered, 0),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        summary = Summary(self.sent, absorbed, self.dead_lettered, lost, doubled)
        return Report("read from the broker and the bank", rows, summary)


def _write_settings(stack: Stack, file: Path) -> Path:
    file.write_text(json.dumps({"IsEncrypted": False, "Values": stack.services.settings()}), encoding="utf-8")
    return file


async def _kill_during_transfers(stack: Stack, sender: ServiceBusSender) -> None:
    for payout, moment in INTERRUPTED.items():
        await hold_commit(stack.cosmos, moment, partial(_send, sender, [payout]), CONTAINER, payout)

    killed = await stack.host.kill_worker()
    await stack.cosmos.clear_faults()
    await stack.cosmos.release()

    await _expire_claims(stack)
    await stack.host.wait_running(after=killed)
    await stack.service_bus.advance_clock(PAST_LOCK_SECONDS)


async def _expire_claims(stack: Stack) -> None:
    """Save the 90 seconds for which a redelivery would wait for the killed worker."""
    expired = (datetime.now(UTC) - timedelta(minutes=5)).isoformat()
    storage = stack.services.settings()["AzureWebJobsStorage"]

    async with deadline("the claims to be changed"), TableClient.from_connection_string(storage, "OnceKeys") as table:
        async for row in table.list_entities():
            document = json.loads(row["Body0"])
            claim = document["marker"].get("claim")
            if claim:
                claim["until"] = expired
                await table.update_entity({**row, "Body0": json.dumps(document)})


async def _repair(settings: Path, paid: Counter[str]) -> int:
    """Resolve each stopped key, resubmit the parked messages, and return the number of those keys."""
    stopped = (await _command(settings, "effects", "list"))["items"]
    for key in stopped:
        answer = ("--done", "null") if paid[key["message_id"]] else ("--not-done",)
        await _command(settings, "effects", "resolve", key["name"], FUNCTION, *answer, *WHY)

    await _command(settings, "parked", "resubmit", "--consumer", FUNCTION, *WHY)
    return len(stopped)


async def _command(settings: Path, *arguments: str) -> Any:
    """Run `idempotent-consumers` in the app's folder, and return its JSON output."""
    name = " ".join(arguments[:2])
    command = module("shared.cli", "--settings", str(settings), "--json", *arguments)
    environment = os.environ | STANDALONE_SETTINGS
    process = await asyncio.create_subprocess_exec(*command, cwd=APP, env=environment, stdout=PIPE, stderr=PIPE)

    try:
        async with deadline(f"the command `{name}`"):
            output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()

    if process.returncode not in (0, 1) or not output:  # A list exits with 1 if it is not empty.
        raise Stalled(f"The command `{name}` failed: {errors.decode().strip()}")
    return json.loads(output)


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
