"""Measure how soon a published message arrives, when sent from the change feed and with `send_immediately`.

    python -m bench.relay_latency [--messages 100]

The app in bench/relay_app runs on the local services. Messages alternate between the two ways of sending, with random
pauses. Latency is measured from the start of the commit, which the outbox document records, until an SDK receiver has
the message. All processes share a clock.

With `send_immediately`, both the consumer and the change feed function may send a message. Duplicate detection is off,
so that these duplicates can be counted. Both functions run in one worker here, so duplicates are rarer than they would
be with several instances.
"""

import argparse
import asyncio
import json
import random
import statistics
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path

from azure.cosmos.aio import CosmosClient
from azure.servicebus import ServiceBusMessage, ServiceBusReceiveMode
from azure.servicebus.aio import ServiceBusClient

from local.stack import EMULATOR_KEY, Stack
from shared.app.wiring.triggers import FEED_POLL_MILLISECONDS

from .relay_app.function_app import PATHS, app

BENCH = Path(__file__).parent
LONGEST_PAUSE = FEED_POLL_MILLISECONDS / 1000
"""The longest pause between messages, in seconds. Random pauses spread them over the change feed's polling interval."""
ARRIVAL_SECONDS = 60.0
"""The timeout for all messages to arrive."""
WARM_UP = 5
"""The number of initial messages that are not measured, because workers are starting and connections are opening."""


async def arrivals(stack: Stack, count: int) -> dict[str, list[float]]:
    """Make the app publish `count` messages through the change feed and `count` with `send_immediately`.

    Return the arrival times by message id. A message that was sent twice has two arrival times.
    """
    arrived: dict[str, list[float]] = {}
    all_arrived = asyncio.Event()

    async def receive(client: ServiceBusClient, path: str) -> None:
        mode = ServiceBusReceiveMode.RECEIVE_AND_DELETE
        async with client.get_queue_receiver(path, receive_mode=mode, prefetch_count=100) as receiver:
            async for message in receiver:
                arrived.setdefault(str(message.message_id), []).append(time.time())
                if len(arrived) == count * len(PATHS):
                    all_arrived.set()

    async with (
        ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
        client.get_queue_sender("requests") as sender,
    ):
        receivers = [asyncio.create_task(receive(client, path)) for path in PATHS]
        try:
            for n in range(count):
                for path in PATHS:
                    id = f"{path}-{n}"
                    await sender.send_messages(ServiceBusMessage(json.dumps({"id": id, "path": path}), message_id=id))
                    await asyncio.sleep(random.uniform(0, LONGEST_PAUSE))  # noqa: S311 - not used for security
                print(".", end="", flush=True, file=sys.stderr)
            async with asyncio.timeout(ARRIVAL_SECONDS):
                await all_arrived.wait()
            await asyncio.sleep(4 * LONGEST_PAUSE)  # wait for late copies sent from the change feed
        finally:
            for each in receivers:
                each.cancel()
            await asyncio.gather(*receivers, return_exceptions=True)
    return arrived


async def commits(stack: Stack) -> dict[str, float]:
    """Return the time at which the commit of each published message started, by message id."""
    async with CosmosClient(stack.cosmos.endpoint, EMULATOR_KEY) as client:
        requests = client.get_database_client("bench").get_container_client("requests")
        found = requests.query_items(
            "SELECT c.requestId, c.stagedAt FROM c WHERE c.type = 'outbox'", continuation_token_limit=4
        )
        return {each["requestId"]: datetime.fromisoformat(each["stagedAt"]).timestamp() async for each in found}


def write_topology(file: Path) -> Path:
    topology = app.declarations.topology.to_json()
    for path in PATHS:
        topology["queues"][path].pop("duplicateDetectionHistoryTimeWindow", None)
    file.write_text(json.dumps(topology))
    return file


async def run(count: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        async with Stack.running(
            app_dir=BENCH / "relay_app",
            topology=write_topology(Path(folder, "topology.json")),
            settings={"PYTHONPATH": str(BENCH.parent)},
            azurite=True,
            logs=Path(folder, "logs"),
        ) as stack:
            arrived = await arrivals(stack, WARM_UP + count)
            committed = await commits(stack)
    ids = {path: [f"{path}-{n}" for n in range(WARM_UP, WARM_UP + count)] for path in PATHS}
    latencies = {path: [(arrived[id][0] - committed[id]) * 1000 for id in ids[path]] for path in PATHS}
    baseline = statistics.median(latencies["change-feed"])
    print(file=sys.stderr)
    print("| path | median, ms | 95th percentile, ms | median / change feed | sent twice |")
    print("|---|---|---|---|---|")
    for path, times in latencies.items():
        median, late = statistics.median(times), statistics.quantiles(times, n=20, method="inclusive")[-1]
        twice = sum(len(arrived[id]) > 1 for id in ids[path])
        print(f"| {path} | {median:.0f} | {late:.0f} | {median / baseline:.2f} | {twice} of {count} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100, help="messages measured on each path (default 100)")
    asyncio.run(run(parser.parse_args().messages))


if __name__ == "__main__":
    main()
