"""Measures what one message costs in each of several ways of processing it: processor time, requests, charge, latency.

The ways take turns in one process, against one local database in a process of its own; each round goes through them the
other way round. Of each phase the median over the rounds is told, and its ratio to the floor's. See `messages.py`.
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
"""Messages of a first round that is not counted."""


class Phase(StrEnum):
    """What is done with the messages of a round, one after the other."""

    NEW = "new"
    """For the first time."""
    HOT = "hot duplicate"
    """Again at once, as a producer repeats them."""
    REDELIVERED = "redelivered"
    """Again where nothing is remembered, and the broker says that it has delivered them before."""
    COLD = "cold duplicate"
    """Again where nothing is remembered, and the broker says nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """One way to process messages."""

    name: str
    """In the table."""
    handle: Callable[[Any], Any]
    """Processes one message to its end. A coroutine function; or with `threads` one that blocks."""
    takes: Callable[[Delivery], Any] = lambda delivery: delivery
    """What it takes, made of each delivery before the clock starts."""
    forget: Callable[[], None] = lambda: None
    """Drops whatever is remembered in the process."""
    during: Callable[[], AbstractContextManager[Any]] = nullcontext
    """Holds while it is measured: what the whole process shares, such as a log level."""
    threads: bool = False
    """Whether so many threads as messages at a time call it, as with a client that is not async."""
    floor: str | None = None
    """Name of the way that it is compared with; None for the first one."""


@dataclass(slots=True)
class Seen:
    """One way in one phase at one concurrency, over all rounds."""

    cpu: list[float] = field(default_factory=list)
    """Processor seconds of this process for each message, by round."""
    seconds: list[float] = field(default_factory=list)
    """From a message's start to its end, by message."""
    requests: int = 0
    """That the database has answered."""
    charge: float = 0.0
    """Request units, by the local database's formula."""

    def times(self, floor: "Seen") -> float:
        """CPU time over the floor's. The median of each round's ratio, since the machine's load varies."""
        return statistics.median(own / base for own, base in zip(self.cpu, floor.cpu, strict=True))

    def percentile(self, hundredth: int) -> float:
        """Seconds within which so many of a hundred messages end."""
        return statistics.quantiles(self.seconds, n=100)[hundredth - 1]


type Results = dict[tuple[int, Phase], dict[str, Seen]]
"""By concurrency and phase, then by the way's name."""


async def measure(
    cosmos: Cosmos,
    ways: Sequence[Way],
    messages: Callable[[int], Sequence[Delivery]],
    *,
    count: int,
    rounds: int,
    concurrencies: Sequence[int] = (1,),
    phases: Sequence[Phase] = tuple(Phase),
) -> Results:
    """Take all ways through all phases. `messages` makes so many that nobody has seen before."""
    results: Results = {(at_once, phase): {} for at_once in concurrencies for phase in phases}
    await _round(cosmos, ways, messages, _WARM_UP, (1,), {(1, phase): {} for phase in Phase})
    for number in range(rounds):
        await _round(cosmos, ways if number % 2 else ways[::-1], messages, count, concurrencies, results)
        print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    return results


async def _round(
    cosmos: Cosmos,
    ways: Sequence[Way],
    messages: Callable[[int], Sequence[Delivery]],
    count: int,
    concurrencies: Sequence[int],
    results: Results,
) -> None:
    for at_once in concurrencies:
        sent = {way.name: messages(count) for way in ways}
        for phase in (each for each in Phase if (at_once, each) in results):
            for way in ways:
                if phase is not Phase.HOT:
                    way.forget()
                attempt = 2 if phase is Phase.REDELIVERED else 1
                taken = [way.takes(replace(delivery, attempt=attempt)) for delivery in sent[way.name]]
                seen = results[at_once, phase].setdefault(way.name, Seen())
                await cosmos.channel.call("DELETE", "/_local/requests")
                with way.during():
                    started = time.process_time()
                    seen.seconds += await _run(way, taken, at_once)
                    seen.cpu.append((time.process_time() - started) / count)
                journal = (await cosmos.channel.call("GET", "/_local/requests"))["requests"]
                seen.requests += len(journal)
                seen.charge += sum(request["charge"] for request in journal)


async def _run(way: Way, taken: Iterable[Any], at_once: int) -> list[float]:
    """Process messages, so many at a time; the seconds that each took."""
    waiting = iter(taken)
    if way.threads:
        with ThreadPoolExecutor(at_once) as pool:
            loop = asyncio.get_running_loop()
            ends = [loop.run_in_executor(pool, _one_by_one, way, waiting) for _ in range(at_once)]
            return [seconds for end in ends for seconds in await end]
    seconds: list[float] = []

    async def one_by_one() -> None:
        for message in waiting:
            started = time.perf_counter()
            await way.handle(message)
            seconds.append(time.perf_counter() - started)

    await asyncio.gather(*(one_by_one() for _ in range(at_once)))
    return seconds


def _one_by_one(way: Way, waiting: Iterator[Any]) -> list[float]:
    seconds = []
    for message in waiting:
        started = time.perf_counter()
        way.handle(message)
        seconds.append(time.perf_counter() - started)
    return seconds


def print_tables(ways: Sequence[Way], results: Results) -> None:
    """One table for each phase and concurrency, as Markdown."""
    floors = {way.name: way.floor or ways[0].name for way in ways}
    for (at_once, phase), seen in results.items():
        print(f"\n{phase}, {at_once} at a time\n")
        print("| way | client CPU, ms | times the floor | requests | RU (local formula) | p50, ms | p99, ms |")
        print("|---|---|---|---|---|---|---|")
        cpu = {name: statistics.median(each.cpu) for name, each in seen.items()}
        for way in ways:
            each = seen[way.name]
            count = len(each.seconds)
            print(
                f"| {way.name} | {cpu[way.name] * MILLISECONDS:.3f} | {each.times(seen[floors[way.name]]):.2f}"
                f" | {each.requests / count:.2f} | {each.charge / count:.1f}"
                f" | {each.percentile(50) * MILLISECONDS:.2f} | {each.percentile(99) * MILLISECONDS:.2f} |"
            )
