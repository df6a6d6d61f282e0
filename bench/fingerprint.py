"""Measure the CPU time of hashing (fingerprinting) a message body, and how long the hashing blocks the event loop.

    python -m bench.fingerprint [--rounds 9]

For comparison, each round also times `json.loads` on the same body. The table shows medians over the rounds. Blocking
is measured as the longest CPU time for which another task cannot run. This includes time in which a worker thread holds
the GIL.
"""

import argparse
import asyncio
import json
import statistics
import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from random import Random
from typing import Any

from shared.idempotency import Fingerprint

KIB = 1024
_SECONDS = 0.01
"""The approximate duration of one measurement, in seconds."""
_random = Random(1)  # noqa: S311 - not used for security; the seed gives every run the same bodies


def order(lines: int) -> dict[str, Any]:
    """Return an order of the sample app with this number of line items."""
    bought = [{"sku": f"sku-{n}", "quantity": n % 20 + 1, "unitPrice": f"{n % 100}.99"} for n in range(lines)]
    return {"orderId": "1001", "customerId": "customer-7", "currency": "EUR", "lines": bought}


def nested(count: int) -> list[Any]:
    """Return objects that are nested three levels deep."""
    return [{a: {b: dict.fromkeys("xyz", n) for b in "klm"} for a in "abc"} for n in range(count)]


def floats(count: int) -> list[float]:
    return [_random.random() * 1000 for _ in range(count)]


def integers(count: int) -> list[int]:
    return [_random.randrange(10**6) for _ in range(count)]


def accents(lines: int) -> dict[str, Any]:
    """Return an order whose line items contain characters that JSON escapes."""
    return {"lines": [line | {"name": "Crème brûlée"} for line in order(lines)["lines"]]}


def text(words: int) -> dict[str, Any]:
    return {"text": "word " * words}


def lines_of_text(count: int) -> dict[str, Any]:
    return {"text": "a line of text\n" * count}


BODIES: list[tuple[str, Callable[[int], Any], int]] = [
    *(("order with lines", order, size) for size in (250, KIB, 64 * KIB, 256 * KIB, 1000 * KIB)),
    ("the same with escapes", accents, 256 * KIB),
    ("nested objects", nested, 256 * KIB),
    ("nested objects", nested, 1000 * KIB),
    ("floats", floats, 256 * KIB),
    ("integers", integers, 256 * KIB),
    ("one long text", text, 256 * KIB),
    ("the same in lines", lines_of_text, 256 * KIB),
]
"""The label, the generator and the approximate size in bytes of each test body."""


def body_of(make: Callable[[int], Any], size: int) -> bytes:
    """Return a JSON body of about `size` bytes."""
    each = len(json.dumps(make(1000))) / 1000
    return json.dumps(make(max(1, int(size / each * 0.98)))).encode()


def seconds_of(work: Callable[[], object], times: int) -> float:
    started = time.process_time()
    for _ in range(times):
        work()
    return (time.process_time() - started) / times


async def longest_block(body: bytes) -> float:
    """Return the longest time in CPU seconds for which fingerprinting keeps another task from running."""
    turns = [time.process_time()]

    async def take_turns() -> None:
        while True:
            turns.append(time.process_time())
            await asyncio.sleep(0)

    others = asyncio.create_task(take_turns())
    await asyncio.sleep(0)
    await Fingerprint.of_any_size(body)
    await asyncio.sleep(0)
    others.cancel()
    return max(later - earlier for earlier, later in pairwise(turns))


def run(rounds: int) -> None:
    print("| body | bytes | fingerprint, µs | times `json.loads` | longest hold, ms |")
    print("|---|---|---|---|---|")
    for name, make, size in BODIES:
        body = body_of(make, size)
        times = max(1, round(_SECONDS / seconds_of(partial(Fingerprint.of, body), 3)))
        ours, baseline, holds = [], [], []
        for _ in range(rounds):
            ours.append(seconds_of(partial(Fingerprint.of, body), times))
            baseline.append(seconds_of(partial(json.loads, body), times))
            holds.append(asyncio.run(longest_block(body)))
        median, hold = statistics.median(ours), statistics.median(holds)
        ratio = median / statistics.median(baseline)
        print(f"| {name} | {len(body):,} | {median * 1e6:,.0f} | {ratio:.1f} | {hold * 1e3:.1f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9, help="number of rounds (default 9)")
    run(parser.parse_args().rounds)


if __name__ == "__main__":
    main()
