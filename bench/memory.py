"""Measure a consumer's memory after many messages, for small and large handler results.

    python -m bench.memory [--messages 100000]

The consumer has the same marker cache as in a real app. Its store keeps nothing, so all growth comes
from the library. Each result size runs in its own process, and the table shows peak resident memory.

The last row has troubled traffic: 16 messages at a time, half of them for one key, and 2% fail and are released.
"""

import argparse
import asyncio
import itertools
import json
import resource
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from multiprocessing import get_context
from typing import Any

from shared.idempotency import (
    CompletedMarkers,
    Delivery,
    Document,
    Handler,
    IdempotentConsumer,
    InboxMarker,
    Operation,
    Place,
    PreconditionFailed,
    Replace,
    RetentionWindow,
    UnitOfWork,
)
from shared.idempotency.database.store import Traits
from shared.idempotency.errors import Released
from shared.idempotency.retries.policy import QueueLimits

DAY = RetentionWindow(86_400)
RESULTS = (0, 1_000, 10_000)
"""Sizes in bytes of the handler's result, which is stored in the marker."""
_CACHE_SIZE = 10_000
"""The capacity of the marker cache. It is the same as in a real app (`shared/app/wiring/consumers.py`)."""
_MEBIBYTE = 1024**2 if sys.platform == "darwin" else 1024
"""One MiB in the unit of `ru_maxrss`, which is bytes on macOS and KiB on Linux."""
_QUEUE = QueueLimits(max_deliveries=100, lock=timedelta(minutes=1))
_FAILING_EVERY = 50
_BUSY = "busy"


class NullStore:
    """A store that accepts everything and keeps nothing."""

    partition_property = "partition"
    traits = Traits()

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:  # noqa: ARG002
        return None

    async def read_many(
        self,
        partition: str,  # noqa: ARG002
        ids: Sequence[str],  # noqa: ARG002
        *,
        bookmark: str | None = None,  # noqa: ARG002
    ) -> Mapping[str, Document]:
        return {}

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:  # noqa: ARG002
        return {}

    async def find(
        self,
        partition: str,  # noqa: ARG002
        where: object,  # noqa: ARG002
        *,
        limit: int,  # noqa: ARG002
        bookmark: str | None = None,  # noqa: ARG002
    ) -> Sequence[Document]:
        return []

    async def latest_bookmark(self, partition: str) -> str | None:  # noqa: ARG002
        return None

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:  # noqa: ARG002
        return ["etag"] * len(operations)


class OneBalanceStore(NullStore):
    """Keeps only the balance of the busy key, so that concurrent messages for that key conflict."""

    def __init__(self) -> None:
        self._balance = Document("balance", {"id": "balance", "deposits": 0}, etag="0")

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:  # noqa: ARG002
        found = self._balance if (partition, id) == (_BUSY, "balance") else None
        await asyncio.sleep(0)
        return found

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:  # noqa: ARG002
        for index, operation in enumerate(operations):
            if isinstance(operation, Replace):
                if operation.etag != self._balance.etag:
                    raise PreconditionFailed("The balance has changed.", index=index)
                self._balance = Document("balance", operation.body, etag=str(operation.body["deposits"]))
        return [self._balance.etag] * len(operations)


def delivered(number: int, body: Mapping[str, Any], partition_key: str | None = None) -> Delivery:
    """Return a first delivery with the fields that Service Bus sets."""
    return Delivery(
        source="notes",
        message_id=str(number),
        body=json.dumps(body).encode(),
        partition_key=partition_key,
        enqueued_at=datetime.now(UTC),
        system_properties={"x-opt-sequence-number": number},
    )


def consumer(result_bytes: int) -> IdempotentConsumer[dict[str, Any]]:
    async def note(message: dict[str, Any], work: UnitOfWork) -> str:
        work.create({"id": "note"} | message)
        # Each result is a different string, because a string shared by all cached markers would understate memory use.
        return str(message["id"]).ljust(result_bytes, ".")

    handler = Handler(
        function=note,
        parse=lambda delivery: dict(json.loads(delivery.body)),
        partition=lambda delivery: delivery.message_id,
        placement=InboxMarker(DAY),
    )
    cache = CompletedMarkers(_CACHE_SIZE, DAY.duration)
    return IdempotentConsumer(name="note", handlers=[handler], store=NullStore(), cache=cache)


def memory_after(result_bytes: int, stops: Sequence[int]) -> list[float]:
    """Return the peak memory in MiB at each message count in `stops`. Call this in a fresh process."""
    return asyncio.run(_memory_after(consumer(result_bytes), stops))


async def _memory_after(subject: IdempotentConsumer[dict[str, Any]], stops: Sequence[int]) -> list[float]:
    samples = []
    done = 0
    for stop in stops:
        for n in range(done, stop):
            await subject.consume(delivered(n, {"id": str(n)}))
        done = stop
        samples.append(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / _MEBIBYTE)
        print(".", end="", flush=True, file=sys.stderr)
    return samples


def memory_in_trouble(stops: Sequence[int]) -> list[float]:
    """Like `memory_after`, but with failing messages and a busy key."""
    return asyncio.run(_memory_in_trouble(stops))


async def _memory_in_trouble(stops: Sequence[int]) -> list[float]:
    async def deposit(message: dict[str, Any], work: UnitOfWork) -> None:
        balance = await work.get("balance") or {"id": "balance", "deposits": 0}
        if message["fails"]:
            raise KeyError("currency")
        work.upsert(balance | {"deposits": balance["deposits"] + 1})

    store = OneBalanceStore()
    noting = consumer(0)
    handler = replace(noting.handlers[0], function=deposit, partition=lambda delivery: delivery.partition_key)
    subject = replace(noting, handlers=[handler], store=store)
    numbers = itertools.count()
    samples = []

    async def fill_one_slot() -> None:
        for n in numbers:
            if n in stops:
                samples.append(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / _MEBIBYTE)
            if len(samples) == len(stops):
                return
            # The last messages are healthy, because a failing one is released only while the queue is busy.
            fails = n % _FAILING_EVERY == 0 and n < stops[-1] - _FAILING_EVERY
            delivery = delivered(n, {"fails": fails}, _BUSY if n % 2 else str(n))
            with suppress(Released):
                await subject.consume_all([delivery], queue=_QUEUE)

    await asyncio.gather(*(fill_one_slot() for _ in range(_QUEUE.slots)))
    return samples


def run(messages: int) -> None:
    stops = [stop for stop in (0, _CACHE_SIZE) if stop < messages] + [messages]
    rows = []
    for result_bytes in RESULTS:
        with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as alone:
            rows.append(alone.submit(memory_after, result_bytes, stops).result())
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as alone:
        troubled = alone.submit(memory_in_trouble, stops).result()
    print(file=sys.stderr)
    print("| peak MiB, by bytes of a result |", " | ".join(f"after {stop:,}" for stop in stops), "|")
    print("|---|" + "---|" * len(stops))
    for result_bytes, samples in zip(RESULTS, rows, strict=True):
        print(f"| {result_bytes:,} |", " | ".join(f"{mebibytes:.0f}" for mebibytes in samples), "|")
    print("| 0, with failures and a busy key |", " | ".join(f"{mebibytes:.0f}" for mebibytes in troubled), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100_000, help="messages per process (default 100000)")
    run(parser.parse_args().messages)


if __name__ == "__main__":
    main()
