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
from enum import Enum
from itertools import count
from statistics import median
from typing import Any, cast

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Create, Delivery, Effect, UnitOfWork
from shared.stores.memory import MemoryStore
from shared.testing.fakes.loop import Loop, VirtualClock

from .measuring import MILLISECONDS, InstantSettlement, Phase, enqueued, received

type _Worker = dict[str, Callable[..., Any]]
"""The Azure function for each queue."""

_REQUEST_SECONDS = 0.006
_CONCURRENT_CALLS = 16
"""The host's default for the messages that a worker processes at once."""
_CALL_SECONDS = 1.0
_SLOW_QUERY_SECONDS = 0.05
_RATE = 100
"""The messages a second that a busy partition receives."""
_WORKERS = (1, 4, 16)


class Handler(Enum):
    """What a handler does before it creates its document."""

    BLIND = "reads nothing"
    REWRITING = "rewrites the settings"
    READING = "reads the settings"
    FINDING = "uses `find`"
    PAYING_BLIND = "reads nothing, and pays"
    PAYING = "reads the settings, and pays"


app = IdempotentApp(database="shop")
tenants = app.container("tenants", partition_key="/tenant")


@app.on_queue("notes", container=tenants, partition="tenant")
async def keep_note(note: dict[str, Any], work: UnitOfWork) -> None:
    match Handler[note["handler"]]:
        case Handler.REWRITING:
            work.replace(await work.get("settings"))
        case Handler.READING:
            await work.get("settings")
        case Handler.FINDING:
            await work.find({"id": "settings"})
    work.create({"id": note["id"]})


@app.on_queue("fees", container=tenants, partition="tenant", effects=[Effect(name="charge")])
async def charge_fee(fee: dict[str, Any], work: UnitOfWork) -> None:
    if Handler[fee["handler"]] is Handler.PAYING:
        await work.get("settings")
    await work.effect("charge", lambda _key: asyncio.sleep(_CALL_SECONDS), request=fee)
    work.create({"id": fee["id"]})


class DistantStore:
    """Counts and delays the requests to a store."""

    def __init__(self, store: MemoryStore, query_seconds: float = _REQUEST_SECONDS) -> None:
        self.requests = 0
        self._store = store
        self._query_seconds = query_seconds

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._store, name)
        seconds = self._query_seconds if name == "find" else _REQUEST_SECONDS

        async def request(*args: Any, **kwargs: Any) -> Any:
            self.requests += 1
            await asyncio.sleep(seconds / 2)
            try:
                return await member(*args, **kwargs)
            finally:
                await asyncio.sleep(seconds / 2)

        return request if name in ("read", "read_many", "find", "partitions", "commit") else member


class Shop:
    """Several workers on one store, in virtual time."""

    def __init__(self, workers: int, query_seconds: float = _REQUEST_SECONDS) -> None:
        random.seed(0)  # for the arrivals, and the pauses after conflicts
        self.loop = Loop()  # type: ignore[abstract]
        clock = VirtualClock(self.loop, datetime.now(UTC))
        self._memory = MemoryStore("tenant", clock)
        self.store = DistantStore(self._memory, query_seconds)

        adapters = Adapters(store=lambda _: cast(Any, self.store), clock=clock)
        self._workers = [_functions_of(Runtime(app, {}, adapters)) for _ in range(workers)]
        self._numbers = count()

    async def work_off(self, handler: Handler, partitions: list[str]) -> None:
        """Process one message for each item of `partitions`, as fast as the workers can."""
        await self._add_settings(set(partitions))

        async def receive(worker: _Worker, waiting: Iterator[str]) -> None:
            for partition in waiting:
                await self._process(worker, handler, partition)

        waiting = iter(partitions)
        await asyncio.gather(*(receive(worker, waiting) for worker in self._workers for _ in range(_CONCURRENT_CALLS)))

    async def keep_busy(self, handler: Handler, messages: int, finds: int = 0) -> tuple[list[float], list[float]]:
        """Send messages to one partition at random times, and among them some whose handler uses `find`.

        Return how long each message of the two kinds took.
        """
        await self._add_settings({"busy"})

        def start(kind: Handler) -> asyncio.Task[float]:
            return asyncio.create_task(self._process(random.choice(self._workers), kind, "busy"))  # noqa: S311

        steady = []
        finding = []
        for number in range(messages):
            await asyncio.sleep(random.expovariate(_RATE))
            steady.append(start(handler))
            if number * finds % messages < finds:
                finding.append(start(Handler.FINDING))
        return await asyncio.gather(*steady), await asyncio.gather(*finding)

    async def _add_settings(self, partitions: set[str]) -> None:
        for partition in partitions:
            await self._memory.commit(partition, [Create("settings", {})])

    async def _process(self, worker: _Worker, handler: Handler, partition: str) -> float:
        """Return the seconds until the message is processed."""
        id = f"note-{next(self._numbers)}"
        source = "fees" if handler in (Handler.PAYING, Handler.PAYING_BLIND) else "notes"
        body = json.dumps({"id": id, "tenant": partition, "handler": handler.name}).encode()
        started = self.loop.time()

        delivery = enqueued(Delivery(source=source, message_id=id, body=body))
        await worker[source](received(delivery, Phase.NEW), InstantSettlement())

        assert await self._memory.read(partition, id), "A message was not processed."
        return self.loop.time() - started


def _functions_of(runtime: Runtime) -> _Worker:
    keep, charge = (function.build().get_user_function() for function in functions_for(runtime)[:2])
    return {"notes": keep, "fees": charge}


def run_in_virtual_time[T](loop: Loop, work: Coroutine[Any, Any, T]) -> T:
    task: asyncio.Task[T] = loop.create_task(work)
    loop.run_until_idle()
    while not task.done():
        loop.advance_to(cast(float, loop.next_timer()))
        loop.run_until_idle()
    return task.result()


def _print_costs(messages: int) -> None:
    partitions = [f"tenant-{number}" for number in range(messages)]

    print("| the handler | requests for a message | CPU, ms |\n|---|---|---|")
    for handler in Handler:
        shop = Shop(workers=1)
        started = time.process_time()
        run_in_virtual_time(shop.loop, shop.work_off(handler, partitions))
        cpu = time.process_time() - started
        print(f"| {handler.value} | {shop.store.requests / messages:.1f} | {cpu / messages * MILLISECONDS:.2f} |")


def _print_backlog(messages: int) -> None:
    print("\n| workers on one partition | requests | virtual seconds |\n|---|---|---|")
    for workers in _WORKERS:
        shop = Shop(workers)
        run_in_virtual_time(shop.loop, shop.work_off(Handler.READING, ["busy"] * messages))
        print(f"| {workers} | {shop.store.requests} | {shop.loop.time():.2f} |")


def _print_slow_finds(messages: int) -> None:
    print("\n| workers | slowest message with `find`, s | slowest other message, s |\n|---|---|---|")
    for workers in _WORKERS:
        shop = Shop(workers, _SLOW_QUERY_SECONDS)
        steady, finding = run_in_virtual_time(shop.loop, shop.keep_busy(Handler.READING, messages, finds=10))
        print(f"| {workers} | {max(finding):.2f} | {max(steady):.2f} |")


def _print_payments(messages: int) -> None:
    shop = Shop(workers=_WORKERS[-1])
    seconds, _ = run_in_virtual_time(shop.loop, shop.keep_busy(Handler.PAYING, messages))

    print("\n| requests for a paying message | median, s | slowest, s |\n|---|---|---|")
    print(f"| {shop.store.requests / messages:.1f} | {median(seconds):.2f} | {max(seconds):.2f} |")


def run(messages: int) -> None:
    logging.disable(logging.WARNING)  # The app has no topology.json of its own.
    shop = Shop(workers=1)
    run_in_virtual_time(shop.loop, shop.work_off(Handler.PAYING, ["first"]))  # imports what is loaded on first use

    _print_costs(messages)
    _print_backlog(messages)
    _print_slow_finds(messages)
    _print_payments(messages)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1000, help="number of messages (default 1000)")
    run(parser.parse_args().messages)


if __name__ == "__main__":
    main()
