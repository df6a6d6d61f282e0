"""Measure what the fence costs a message, and a partition that many workers write to.

    python -m bench.isolation [--messages 1000]

The store is in memory, and each request takes 6 ms of virtual time, so only the CPU times depend on the machine.
"""

import argparse
import asyncio
import json
import logging
import random
import time
from collections.abc import Callable, Coroutine, Iterator
from datetime import UTC, datetime
from typing import Any, cast

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Create, Delivery, UnitOfWork
from shared.stores.memory import MemoryStore
from shared.testing.fakes.loop import Loop, VirtualClock

from .measuring import MILLISECONDS, Phase, enqueued, received
from .messages import InstantSettlement

_REQUEST_SECONDS = 0.006
_CONCURRENT_CALLS = 16
"""The host's default for the messages that a worker processes at once."""
_READS = ("nothing", "a document that it rewrites", "a document that it does not write", "with `find`")

app = IdempotentApp(database="shop")
tenants = app.container("tenants", partition_key="/tenant")


@app.on_queue("notes", container=tenants, partition="tenant")
async def keep_note(note: dict[str, Any], work: UnitOfWork) -> None:
    match _READS.index(note["reads"]):
        case 1:
            work.replace(await work.get("settings"))
        case 2:
            await work.get("settings")
        case 3:
            await work.find({"id": "settings"})
    work.create({"id": note["id"]})


class DistantStore:
    """Counts and delays the requests to a store."""

    def __init__(self, store: MemoryStore) -> None:
        self.requests = 0
        self._store = store

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._store, name)

        async def request(*args: Any, **kwargs: Any) -> Any:
            self.requests += 1
            await asyncio.sleep(_REQUEST_SECONDS / 2)
            try:
                return await member(*args, **kwargs)
            finally:
                await asyncio.sleep(_REQUEST_SECONDS / 2)

        return request if name in ("read", "read_many", "find", "partitions", "commit") else member


async def _process(loop: Loop, reads: str, partitions: list[str], workers: int) -> int:
    """Process one message for each item of `partitions`, and return the number of requests."""
    clock = VirtualClock(loop, datetime.now(UTC))
    memory = MemoryStore("tenant", clock)
    for partition in set(partitions):
        await memory.commit(partition, [Create("settings", {})])
    store = DistantStore(memory)

    async def receive(function: Callable[..., Any], waiting: Iterator[tuple[int, str]]) -> None:
        for number, partition in waiting:
            body = json.dumps({"id": f"note-{number}", "tenant": partition, "reads": reads}).encode()
            delivery = enqueued(Delivery(source="notes", message_id=str(number), body=body))
            await function(received(delivery, Phase.NEW), InstantSettlement())

    adapters = Adapters(store=lambda _: cast(Any, store), clock=clock)
    functions = [functions_for(Runtime(app, {}, adapters))[0].build().get_user_function() for _ in range(workers)]
    waiting = enumerate(partitions)
    await asyncio.gather(*(receive(function, waiting) for function in functions for _ in range(_CONCURRENT_CALLS)))

    for number, partition in enumerate(partitions):
        assert await memory.read(partition, f"note-{number}"), "A message was not processed."
    return store.requests


def measure(reads: str, partitions: list[str], workers: int = 1) -> tuple[int, float, float]:
    """Return the requests, the virtual seconds and the CPU seconds."""
    random.seed(0)  # for the pauses after conflicts
    loop = Loop()  # type: ignore[abstract]
    started = time.process_time()

    requests = run_in_virtual_time(loop, _process(loop, reads, partitions, workers))
    return requests, loop.time(), time.process_time() - started


def run_in_virtual_time[T](loop: Loop, work: Coroutine[Any, Any, T]) -> T:
    task: asyncio.Task[T] = loop.create_task(work)
    loop.run_until_idle()
    while not task.done():
        loop.advance_to(cast(float, loop.next_timer()))
        loop.run_until_idle()
    return task.result()


def run(messages: int) -> None:
    logging.disable(logging.WARNING)  # The app has no topology.json of its own.
    separate = [f"tenant-{number}" for number in range(messages)]
    measure(_READS[0], separate[:1])  # imports what the library loads on first use

    print("| the handler reads | requests for a message | CPU, ms |\n|---|---|---|")
    for reads in _READS:
        requests, _, cpu = measure(reads, separate)
        print(f"| {reads} | {requests / messages:.1f} | {cpu / messages * MILLISECONDS:.2f} |")

    print("\n| workers on one partition | requests | virtual seconds |\n|---|---|---|")
    for workers in (1, 4, 16):
        requests, seconds, _ = measure(_READS[2], ["busy"] * messages, workers)
        print(f"| {workers} | {requests} | {seconds:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1000, help="number of messages (default 1000)")
    run(parser.parse_args().messages)


if __name__ == "__main__":
    main()
