"""Measure a consumer's memory after many messages, for small and large handler results.

    python -m bench.memory [--messages 100000]

The consumer has the same marker cache as in `shared/app/consumers.py`. Its store keeps nothing, so all growth comes
from the library. Each result size runs in its own process, and the table shows peak resident memory in MiB.
"""

import argparse
import asyncio
import json
import resource
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Any

from shared.idempotency import (
    CompletedMarkers,
    Delivery,
    Document,
    IdempotentConsumer,
    InboxMarker,
    Operation,
    Place,
    RetentionWindow,
    UnitOfWork,
)

DAY = RetentionWindow(86_400)
RESULTS = (0, 1_000, 10_000)
"""Sizes in bytes of the handler's result, which is stored in the marker."""
STOPS = (0, 1_000, 10_000, 30_000, 100_000, 300_000, 1_000_000)
"""The message counts at which memory is measured."""
_CACHE_SIZE = 10_000
"""The capacity of the marker cache. It is the same as in a real app (`shared/app/consumers.py`)."""
_MEBIBYTE = 1024**2 if sys.platform == "darwin" else 1024
"""One MiB in the unit of `ru_maxrss`, which is bytes on macOS and KiB on Linux."""


class NullStore:
    """A store that accepts everything and keeps nothing."""

    partition_property = "partition"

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

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:  # noqa: ARG002
        return ["etag"] * len(operations)


def consumer(result_bytes: int) -> IdempotentConsumer[dict[str, Any]]:
    async def note(message: dict[str, Any], work: UnitOfWork) -> str:
        work.create({"id": "note"} | message)
        # Each result is a different string, because a string shared by all cached markers would understate memory use.
        return str(message["id"]).ljust(result_bytes, ".")

    return IdempotentConsumer(
        name="note",
        parse=lambda delivery: dict(json.loads(delivery.body)),
        partition=lambda delivery: delivery.message_id,
        handler=note,
        store=NullStore(),
        placement=InboxMarker(DAY),
        cache=CompletedMarkers(_CACHE_SIZE, DAY.duration),
    )


def memory_after(result_bytes: int, stops: Sequence[int]) -> list[float]:
    """Return the peak memory in MiB at each message count in `stops`. Call this in a fresh process."""
    return asyncio.run(_memory_after(consumer(result_bytes), stops))


async def _memory_after(subject: IdempotentConsumer[dict[str, Any]], stops: Sequence[int]) -> list[float]:
    samples = []
    done = 0
    for stop in stops:
        for n in range(done, stop):
            await subject.consume(Delivery(source="notes", message_id=str(n), body=json.dumps({"id": str(n)}).encode()))
        done = stop
        samples.append(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / _MEBIBYTE)
        print(".", end="", flush=True, file=sys.stderr)
    return samples


def run(messages: int) -> None:
    stops = [*(stop for stop in STOPS if stop < messages), messages]
    rows = []
    for result_bytes in RESULTS:
        with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as alone:
            rows.append(alone.submit(memory_after, result_bytes, stops).result())
    print(file=sys.stderr)
    print("| bytes of a result |", " | ".join(f"{stop:,}" for stop in stops), "|")
    print("|---|" + "---|" * len(stops))
    for result_bytes, samples in zip(RESULTS, rows, strict=True):
        print(f"| {result_bytes:,} |", " | ".join(f"{mebibytes:.0f}" for mebibytes in samples), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=100_000, help="messages per process (default 100000)")
    run(parser.parse_args().messages)


if __name__ == "__main__":
    main()
