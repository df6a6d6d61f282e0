"""Measure how failing messages and a busy key affect healthy messages, beside a plain Azure function.

    python -m bench.traffic [--messages 1000] [--rounds 2]

`traffic_app.py` runs in Microsoft's worker under the local host, and each database request takes 5 ms longer than the
local database needs. A time runs from the first send to the last write of a healthy message. It is divided by the time
of clean traffic through the same function in the same round. The benchmark fails if any account's total is wrong.
"""

import argparse
import asyncio
import copy
import itertools
import json
import math
import shutil
import statistics
import sys
import tempfile
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from azure.cosmos.aio import ContainerProxy, CosmosClient
from azure.cosmos.exceptions import CosmosResourceNotFoundError
from azure.eventhub import EventData
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.demo.hubs import Hub, parked_events
from local.demo.waiting import cancel, until
from local.stack import QueueStatistics, Stack

from .traffic_app import CONTAINER, DATABASE, Deposit, app

ROOT = Path(__file__).parents[1]
DELAY_MS = 5
FAILING_EVERY = 50
SLOTS = 16
"""The value of `maxConcurrentCalls` in host.json."""
SENT_AT_ONCE = 200
EVENTS_PER_ACCOUNT = 10
"""A failing event is in the middle of its account's events, so that healthy ones are ordered behind it."""
EVENTS_PER_MESSAGE = 2
"""Events are cheaper than queue messages, so the hub gets more of them."""
SLOW_KEY_SHARE = 0.2
"""One key is so slow with the plain function, or with checked deposits, that it gets only this share of messages."""
SECOND_WRITER_SECONDS = 0.15
CHECKED = "checked on one key"
SECOND_WRITER = "checked, with a second writer, on one key"
PAST_LOCK_SECONDS = 61
HUB = "hub"


@dataclass(frozen=True, slots=True)
class Row:
    """One line of the table. `entity` and `plain` feed the consumer and the plain function."""

    title: str
    traffic: str
    entity: str
    plain: str | None
    baseline: str = "clean"


ROWS = (
    Row("clean traffic", "clean", "queue-100", "plain-queue"),
    Row("2% bugs, queue with 10 deliveries", "bug", "queue-10", "plain-queue"),
    Row("2% bugs, queue with 100 deliveries", "bug", "queue-100", "plain-queue"),
    Row("2% bugs, subscription", "bug", "topic/all", "plain-topic/all"),
    Row("2% transient failures, queue with 100 deliveries", "transient", "queue-100", "plain-queue"),
    Row("2% bugs, event hub, after the first rejection", "bug", HUB, None),
    Row("every message on one key", "one key", "queue-100", "plain-queue"),
    Row("40 ms handlers on one key", CHECKED, "queue-100", "plain-queue"),
    Row("40 ms handlers on one key, with a second writer", SECOND_WRITER, "queue-100", "plain-queue"),
    Row("16 one-second handlers on one key", "slow on one key", "queue-100", "plain-queue", baseline="slow"),
)


@dataclass(frozen=True, slots=True)
class Result:
    seconds: float
    """The time until all healthy messages were applied, divided by the number of messages sent."""
    requests: float
    """The database requests for each message sent, including those of failed tries."""


type Results = Mapping[tuple[str, str], Sequence[Result]]
"""The result of each round, by entity and traffic."""


def topology() -> dict[str, Any]:
    """Return the entities. `queue-10` and those of the plain functions keep Azure's default of ten deliveries."""
    declared: dict[str, Any] = app.declarations.topology.to_json()
    queues, topics = declared["queues"], declared["topics"]
    queues["plain-queue"], topics["plain-topic"] = copy.deepcopy((queues["queue-10"], topics["topic"]))
    queues["queue-100"]["maxDeliveryCount"] = topics["topic"]["subscriptions"]["all"]["maxDeliveryCount"] = 100
    return declared


def deposits(traffic: str, count: int, per_account: int = 1) -> list[Deposit]:
    """Return messages with new ids, for accounts that no earlier measurement has used."""
    run, is_slow = uuid.uuid4().hex[:8], traffic.startswith("slow")
    messages = []
    for number in range(SLOTS if is_slow else count):
        account = 0 if traffic.endswith("one key") else number // per_account
        message = Deposit(id=f"{run}-{number}", account=f"{run}-account-{account}", run=run)
        if is_slow:
            message["kind"] = "slow"
        elif traffic in (CHECKED, SECOND_WRITER):
            message["kind"] = "checked"
        elif traffic in ("bug", "transient") and number % FAILING_EVERY == FAILING_EVERY // 2:
            message["kind"] = traffic
        messages.append(message)
    return messages


def is_failing(message: Deposit) -> bool:
    return message.get("kind") in ("bug", "transient")


def check_totals(documents: Iterable[Mapping[str, Any]], applied: Iterable[Deposit]) -> None:
    """Raise `ValueError` unless every account has exactly the deposits in `applied`."""
    expected, found = Counter(message["account"] for message in applied), Counter[str]()
    for document in documents:
        found[document["account"]] += document["deposits"]
    if found != expected:
        raise ValueError(f"{(expected - found).total()} deposits are lost, and {(found - expected).total()} doubled.")


@dataclass(frozen=True, slots=True)
class Driver:
    """Sends one kind of traffic at a time, and leaves no message behind for the next."""

    stack: Stack
    bus: ServiceBusClient
    accounts: ContainerProxy
    _senders: dict[str, ServiceBusSender] = field(default_factory=dict)

    async def measure(self, entity: str, traffic: str, count: int) -> Result:
        await self.stack.cosmos.channel.call("DELETE", "/_local/requests")
        if entity == HUB:
            return await self._through_hub(deposits(traffic, count * EVENTS_PER_MESSAGE, EVENTS_PER_ACCOUNT))
        if traffic in (CHECKED, SECOND_WRITER) or (entity.startswith("plain") and traffic == "one key"):
            count = math.ceil(count * SLOW_KEY_SHARE)
        messages = deposits(traffic, count)
        if traffic != SECOND_WRITER:
            return await self._through_service_bus(entity, messages)
        writer = asyncio.create_task(self._keep_writing(messages[0]["account"]))
        try:
            result = await self._through_service_bus(entity, messages)
            if writer.done():
                raise ValueError("The second writer stopped early.") from writer.exception()
            return result
        finally:
            await cancel(writer)

    async def _keep_writing(self, account: str) -> None:
        """Change the balance's ETag again and again, as another service would. Only this writer sends patches."""
        while True:
            await asyncio.sleep(SECOND_WRITER_SECONDS)
            with suppress(CosmosResourceNotFoundError):  # The first deposit creates the balance.
                await self.accounts.patch_item("balance", account, [{"op": "incr", "path": "/reviews", "value": 1}])

    async def _through_service_bus(self, entity: str, messages: Sequence[Deposit]) -> Result:
        async def counts() -> QueueStatistics:
            return (await self.stack.service_bus.statistics())[entity]

        async def completed() -> int:
            return (await counts()).completed - before.completed

        before, failing = await counts(), list(filter(is_failing, messages))
        sender, started = self._sender(entity), time.time()
        for some in itertools.batched(messages, SENT_AT_ONCE, strict=False):
            await sender.send_messages([ServiceBusMessage(json.dumps(one), message_id=one["id"]) for one in some])

        # After repeated conflicts a healthy message can be released, and then returns when its lock expires.
        await until(completed, lambda done: done >= len(messages) - len(failing), idle_seconds=PAST_LOCK_SECONDS)
        result = await self._result(messages, started)
        if entity.startswith("plain"):
            await until(counts, lambda now: now.dead_lettered - before.dead_lettered == len(failing))
        elif failing:
            await self._repair(failing)
            await until(counts, lambda now: not now.waiting)
            check_totals(await self._documents(messages), messages)
        return result

    def _sender(self, entity: str) -> ServiceBusSender:
        if entity not in self._senders:
            name, _, subscription = entity.partition("/")
            self._senders[entity] = (self.bus.get_topic_sender if subscription else self.bus.get_queue_sender)(name)
        return self._senders[entity]

    async def _repair(self, failing: Sequence[Deposit]) -> None:
        """Let the failing messages succeed, and bring back those that were released."""
        for message in failing:
            balance = {"id": "balance", "account": message["account"], "run": message["run"], "deposits": 0}
            await self.accounts.create_item(balance | {"repaired": True})
        await until(self.stack.host.status, lambda host: not host.in_flight)
        await self.stack.service_bus.advance_clock(PAST_LOCK_SECONDS)

    async def _through_hub(self, messages: Sequence[Deposit]) -> Result:
        before = await self._parked()
        async with Hub.open(self.stack, HUB) as hub:
            await hub.producer.create_batch()  # This opens the link before the time starts.
            started = time.time()
            for account, some in itertools.groupby(messages, lambda message: message["account"]):
                await hub.producer.send_batch([_event(message) for message in some], partition_key=account)
            await hub.until_caught_up()
        if (parked := await self._parked() - before) != (failing := sum(map(is_failing, messages))):
            raise ValueError(f"{parked} events were parked, but {failing} were failing.")
        return await self._result(messages, started)

    async def _parked(self) -> int:
        return len(await parked_events(self.stack, f"{HUB}/$Default"))

    async def _result(self, messages: Sequence[Deposit], started: float) -> Result:
        requests = sum(request.operation != "Patch" for request in await self.stack.cosmos.requests(CONTAINER))
        documents = await self._documents(messages)
        check_totals(documents, itertools.filterfalse(is_failing, messages))
        seconds = max(document["at"] for document in documents) - started
        return Result(seconds / len(messages), requests / len(messages))

    async def _documents(self, messages: Sequence[Deposit]) -> list[dict[str, Any]]:
        run: list[dict[str, Any]] = [{"name": "@run", "value": messages[0]["run"]}]
        found = self.accounts.query_items(
            "SELECT * FROM c WHERE c.run = @run", parameters=run, max_item_count=1000, continuation_token_limit=4
        )
        return [document async for document in found]


def _event(message: Deposit) -> EventData:
    event = EventData(json.dumps(message))
    event.message_id = message["id"]
    return event


async def measure_all(driver: Driver, count: int, rounds: int) -> Results:
    """Measure each function's kinds of traffic one after another, and reverse the order in every other round."""
    needed = {
        (entity, traffic): None
        for row in ROWS
        for entity in filter(None, (row.entity, row.plain))
        for traffic in (row.baseline, row.traffic)
    }
    steps = sorted(needed, key=lambda step: step[0])
    for entity in dict.fromkeys(entity for entity, _ in steps):
        # The warm-up opens the connections, and gets the hub's first failing event rejected.
        await driver.measure(entity, "bug" if entity == HUB else "clean", FAILING_EVERY)
    results = defaultdict(list)
    for number in range(rounds):
        for entity, traffic in steps[:: -1 if number % 2 else 1]:
            results[entity, traffic].append(result := await driver.measure(entity, traffic, count))
            print(f"{entity}, {traffic}: {result.seconds * 1000:.2f} ms per message", flush=True, file=sys.stderr)
    return results


def cells(results: Results, entity: str | None, row: Row) -> str:
    """Return one function's median time ratio, with its range over the rounds, and its requests for each message."""
    if entity is None:
        return "– | –"
    measured, baseline = results[entity, row.traffic], results[entity, row.baseline]
    ratios = [each.seconds / clean.seconds for each, clean in zip(measured, baseline, strict=True)]
    spread = "" if row.traffic == row.baseline else f" ({min(ratios):.2f} to {max(ratios):.2f})"
    return f"{statistics.median(ratios):.2f}{spread} | {statistics.median(each.requests for each in measured):.2f}"


def print_table(results: Results) -> None:
    print("\n| traffic | time ratio | requests | plain function: time ratio | requests |\n|---|---|---|---|---|")
    for row in ROWS:
        print(f"| {row.title} | {cells(results, row.entity, row)} | {cells(results, row.plain, row)} |")


async def run(count: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        place = Path(folder)
        shutil.copy(ROOT / "host.json", place)
        shutil.copy(ROOT / "bench/traffic_app.py", place / "function_app.py")
        (file := place / "topology.json").write_text(json.dumps(topology()))
        settings = {"PYTHONPATH": str(ROOT), "IDEMPOTENCY_LOG_EVERY_EVENT": "false"}
        async with (
            Stack.running(app_dir=place, topology=file, settings=settings, azurite=True, logs=place) as stack,
            ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as bus,
            CosmosClient.from_connection_string(stack.cosmos.connection_string) as cosmos,
        ):
            await stack.cosmos.fault(delay_ms=DELAY_MS, times=None)
            accounts = cosmos.get_database_client(DATABASE).get_container_client(CONTAINER)
            print_table(await measure_all(Driver(stack, bus, accounts), count, rounds))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1000, help="messages in each measurement (default 1000)")
    parser.add_argument("--rounds", type=int, default=2, help="measurements of each row (default 2)")
    args = parser.parse_args()
    asyncio.run(run(args.messages, args.rounds))


if __name__ == "__main__":
    main()
