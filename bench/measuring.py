"""Measures CPU time, requests, request charge and latency per message for several consumer implementations.

The implementations (variants) run one after another in one process, against a local database in a separate process.
This is repeated for several rounds, and the order is reversed each time. New messages and each kind of duplicate are
reported separately. The report shows the median over the rounds and the ratio to a baseline implementation.
"""

import asyncio
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from local.stack import Cosmos
from shared.idempotency import Delivery

MILLISECONDS = 1000
_WARM_UP = 20
"""The number of messages in the warm-up round, which is not measured."""


class Phase(StrEnum):
    """The kinds of delivery that are measured. Each round delivers the same messages once per phase, in this order."""

    NEW = "new"
    """A message that no process has handled before."""
    HOT = "hot duplicate"
    """A duplicate sent to the process that handled the original message and still has it in its cache."""
    REDELIVERED = "redelivered"
    """A duplicate that the broker redelivered (delivery count 2). The receiving process has not cached the original."""
    COLD = "cold duplicate"
    """A duplicate that the producer resent (delivery count 1). The receiving process has not cached the original."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """One implementation of message processing to be measured."""

    name: str
    """The implementation's label in the tables of results."""
    handle: Callable[[Any], Any]
    """Processes one message. It is a coroutine function, or a blocking function if `threads` is set."""
    prepare: Callable[[Delivery], Any] = lambda delivery: delivery
    """Converts a delivery into the argument of `handle`. The conversion is not timed."""
    reset: Callable[[], None] = lambda: None
    """Clears the implementation's in-process cache of processed messages."""
    context: Callable[[], AbstractContextManager[Any]] = nullcontext
    """Returns a context manager that sets process-wide state, such as a log level, during the measurement."""
    threads: bool = False
    """Whether `handle` is blocking and needs one thread per concurrent message."""
    baseline: str | None = None
    """The name of the implementation to compare this one's CPU time with. None means the first one in the list."""


@dataclass(slots=True)
class Samples:
    """The measurements from all rounds for one implementation, one kind of delivery and one concurrency level."""

    cpu: list[float] = field(default_factory=list)
    """CPU seconds of this process per message, with one entry per round."""
    seconds: list[float] = field(default_factory=list)
    """The latency of each message."""
    requests: int = 0
    """The total number of database requests."""
    charge: float = 0.0
    """The total request units, as estimated by the local Cosmos DB server."""

    def cpu_ratio(self, baseline: "Samples") -> float:
        """Return CPU time relative to the baseline.

        Machine load varies between rounds, so this computes a ratio for each round and returns the median.
        """
        return statistics.median(own / base for own, base in zip(self.cpu, baseline.cpu, strict=True))

    def percentile(self, percent: int) -> float:
        """Return a latency percentile in seconds."""
        return statistics.quantiles(self.seconds, n=100)[percent - 1]


type Results = dict[tuple[int, Phase], dict[str, Samples]]
"""The measurements, keyed first by concurrency and kind of delivery, then by the name of the implementation."""


async def measure(
    cosmos: Cosmos,
    variants: Sequence[Variant],
    messages: Callable[[int], Sequence[Delivery]],
    *,
    count: int,
    rounds: int,
    concurrencies: Sequence[int] = (1,),
    phases: Sequence[Phase] = tuple(Phase),
) -> Results:
    """Measure each implementation in `variants` with each kind of delivery in `phases`.

    `messages(n)` must return n deliveries with new message ids.
    """
    results: Results = {(concurrency, phase): {} for concurrency in concurrencies for phase in phases}
    await _round(cosmos, variants, messages, _WARM_UP, (1,), {(1, phase): {} for phase in Phase})
    for number in range(rounds):
        await _round(cosmos, variants if number % 2 else variants[::-1], messages, count, concurrencies, results)
        print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    return results


async def _round(
    cosmos: Cosmos,
    variants: Sequence[Variant],
    messages: Callable[[int], Sequence[Delivery]],
    count: int,
    concurrencies: Sequence[int],
    results: Results,
) -> None:
    for concurrency in concurrencies:
        sent = {variant.name: messages(count) for variant in variants}
        for phase in (each for each in Phase if (concurrency, each) in results):
            for variant in variants:
                if phase is not Phase.HOT:
                    variant.reset()
                attempt = 2 if phase is Phase.REDELIVERED else 1
                prepared = [variant.prepare(replace(delivery, attempt=attempt)) for delivery in sent[variant.name]]
                samples = results[concurrency, phase].setdefault(variant.name, Samples())
                await cosmos.channel.call("DELETE", "/_local/requests")
                with variant.context():
                    started = time.process_time()
                    samples.seconds += await _run(variant, prepared, concurrency)
                    samples.cpu.append((time.process_time() - started) / count)
                journal = (await cosmos.channel.call("GET", "/_local/requests"))["requests"]
                samples.requests += len(journal)
                samples.charge += sum(request["charge"] for request in journal)


async def _run(variant: Variant, prepared: Iterable[Any], concurrency: int) -> list[float]:
    """Process the messages with the given concurrency and return the latency of each in seconds."""
    waiting = iter(prepared)
    if variant.threads:
        with ThreadPoolExecutor(concurrency) as pool:
            loop = asyncio.get_running_loop()
            ends = [loop.run_in_executor(pool, _one_by_one, variant, waiting) for _ in range(concurrency)]
            return [seconds for end in ends for seconds in await end]
    seconds: list[float] = []

    async def one_by_one() -> None:
        for message in waiting:
            started = time.perf_counter()
            await variant.handle(message)
            seconds.append(time.perf_counter() - started)

    await asyncio.gather(*(one_by_one() for _ in range(concurrency)))
    return seconds


def _one_by_one(variant: Variant, waiting: Iterator[Any]) -> list[float]:
    seconds = []
    for message in waiting:
        started = time.perf_counter()
        variant.handle(message)
        seconds.append(time.perf_counter() - started)
    return seconds


def print_tables(variants: Sequence[Variant], results: Results) -> None:
    """Print one Markdown table for each kind of delivery and concurrency level."""
    baselines = {variant.name: variant.baseline or variants[0].name for variant in variants}
    for (concurrency, phase), samples in results.items():
        print(f"\n{phase}, {concurrency} at a time\n")
        print("| variant | client CPU, ms | times the baseline | requests | RU (local formula) | p50, ms | p99, ms |")
        print("|---|---|---|---|---|---|---|")
        cpu = {name: statistics.median(each.cpu) for name, each in samples.items()}
        for variant in variants:
            each = samples[variant.name]
            count = len(each.seconds)
            print(
                f"| {variant.name} | {cpu[variant.name] * MILLISECONDS:.3f}"
                f" | {each.cpu_ratio(samples[baselines[variant.name]]):.2f}"
                f" | {each.requests / count:.2f} | {each.charge / count:.1f}"
                f" | {each.percentile(50) * MILLISECONDS:.2f} | {each.percentile(99) * MILLISECONDS:.2f} |"
            )
