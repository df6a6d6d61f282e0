"""Measures CPU time, requests, request charge and latency per message for several consumer implementations.

The implementations (variants) run one after another in one process, against a local database in a separate process.
This is repeated for several rounds, and the order is reversed each time. New messages and each kind of duplicate are
reported separately. The report shows the median over the rounds and the ratio to a baseline implementation.
"""

import asyncio
import itertools
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Any, cast

from azure.functions.servicebus import ServiceBusMessage

from local.stack import Cosmos
from shared.app.once.protected import ATTRIBUTE
from shared.idempotency import Delivery
from shared.idempotency.once import CopyHints
from shared.transports.service_bus import deliveries

MILLISECONDS = 1000
_WARM_UP = 20
"""The number of messages in the warm-up round, which is not measured."""
_LOCK = timedelta(minutes=1)
_sequence_numbers = itertools.count(1)


class Phase(StrEnum):
    """The kinds of delivery that are measured. Each round delivers the same messages once per phase, in this order."""

    NEW = "new"
    """A message that no process has handled before."""
    HOT = "hot duplicate"
    """A duplicate that the producer resent. The receiving process has handled the original, and may have cached it."""
    REDELIVERED = "redelivered"
    """A duplicate that the broker redelivered (delivery count 2). The receiving process has not cached the original."""
    COLD = "cold duplicate"
    """A duplicate that the producer resent (delivery count 1). The receiving process has not cached the original."""


def enqueued(sent: Delivery) -> Delivery:
    """Return a message with the time and sequence number that the broker gives it when a producer sends it now."""
    position = {"x-opt-sequence-number": next(_sequence_numbers)}
    return replace(sent, enqueued_at=datetime.now(UTC), system_properties=position)


def received(original: Delivery, phase: Phase) -> ServiceBusMessage:
    """Return the object that the Functions worker passes to a trigger for this delivery of an enqueued message."""
    delivery = enqueued(original) if phase in (Phase.HOT, Phase.COLD) else original
    return ServiceBusMessage(
        body=delivery.body,
        message_id=str(delivery.message_id),
        delivery_count=2 if phase is Phase.REDELIVERED else 1,
        enqueued_time_utc=delivery.enqueued_at,
        sequence_number=cast(int, delivery.system_properties["x-opt-sequence-number"]),
        lock_token=str(uuid.uuid4()),
        locked_until=datetime.now(UTC) + _LOCK,
        application_properties={},
        user_properties={},
        content_type="application/json",
    )


def forget_keys(function: Callable[..., object]) -> None:
    """Make a `once` function forget the keys and copies that it has seen, as a new worker process would."""
    getattr(function, ATTRIBUTE).hints = CopyHints()


def as_delivery(message: ServiceBusMessage) -> Delivery:
    """Return the message in the form that the sample's parser reads."""
    [delivery] = deliveries(message, "orders")
    return delivery


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """One implementation of message processing to be measured."""

    name: str
    """The implementation's label in the tables of results."""
    handle: Callable[[Any], Any]
    """Processes one message. It is a coroutine function, or a blocking function if `threads` is set."""
    prepare: Callable[[ServiceBusMessage], Any] = as_delivery
    """Converts a trigger's message into the argument of `handle`. The conversion is not timed."""
    reset: Callable[[], None] = lambda: None
    """Clears the implementation's in-process cache of processed messages."""
    context: Callable[[], AbstractContextManager[Any]] = nullcontext
    """Returns a context manager that sets process-wide state, such as a log level, during the measurement."""
    threads: bool = False
    """Whether `handle` is blocking and needs a thread."""


@dataclass(slots=True)
class Samples:
    """The measurements from all rounds for one implementation and one kind of delivery."""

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


type Results = dict[Phase, dict[str, Samples]]
"""The measurements, keyed first by kind of delivery, then by the name of the implementation."""


async def measure(
    cosmos: Cosmos,
    variants: Sequence[Variant],
    messages: Callable[[int], Sequence[Delivery]],
    *,
    count: int,
    rounds: int,
    phases: Sequence[Phase] = tuple(Phase),
) -> Results:
    """Measure each implementation in `variants` with each kind of delivery in `phases`, one message at a time.

    `messages(n)` must return n enqueued messages with new ids.
    """
    results: Results = {phase: {} for phase in phases}
    await _round(cosmos, variants, messages, _WARM_UP, {phase: {} for phase in phases})
    for number in range(rounds):
        await _round(cosmos, variants if number % 2 else variants[::-1], messages, count, results)
        print(".", end="", flush=True, file=sys.stderr)
    print(file=sys.stderr)
    return results


async def _round(
    cosmos: Cosmos,
    variants: Sequence[Variant],
    messages: Callable[[int], Sequence[Delivery]],
    count: int,
    results: Results,
) -> None:
    sent = {variant.name: messages(count) for variant in variants}
    for phase, by_name in results.items():
        for variant in variants:
            if phase is not Phase.HOT:
                variant.reset()
            prepared = [variant.prepare(received(original, phase)) for original in sent[variant.name]]
            samples = by_name.setdefault(variant.name, Samples())
            await cosmos.channel.call("DELETE", "/_local/requests")
            with variant.context():
                started = time.process_time()
                samples.seconds += await _run(variant, prepared)
                samples.cpu.append((time.process_time() - started) / count)
            journal = (await cosmos.channel.call("GET", "/_local/requests"))["requests"]
            samples.requests += len(journal)
            samples.charge += sum(request["charge"] for request in journal)


async def _run(variant: Variant, prepared: Iterable[Any]) -> list[float]:
    """Process the messages, and return the latency of each in seconds."""
    if variant.threads:
        return await asyncio.to_thread(_run_blocking, variant, prepared)
    seconds = []
    for message in prepared:
        started = time.perf_counter()
        await variant.handle(message)
        seconds.append(time.perf_counter() - started)
    return seconds


def _run_blocking(variant: Variant, prepared: Iterable[Any]) -> list[float]:
    seconds = []
    for message in prepared:
        started = time.perf_counter()
        variant.handle(message)
        seconds.append(time.perf_counter() - started)
    return seconds


def print_tables(variants: Sequence[Variant], results: Results) -> None:
    """Print the absolute times behind the ratios. They depend on the machine, so they go to the standard error."""
    for phase, samples in results.items():
        lines = ["", f"| {phase} | CPU, ms | latency: p50, ms | p99, ms |", "|---|---|---|---|"]
        for variant in variants:
            each = samples[variant.name]
            times = (statistics.median(each.cpu), each.percentile(50), each.percentile(99))
            cells = " | ".join(f"{seconds * MILLISECONDS:.2f}" for seconds in times)
            lines.append(f"| {variant.name} | {cells} |")
        print(*lines, sep="\n", file=sys.stderr)


class InstantSettlement:
    """Completes a message without a request. Every implementation would pay the host for that alike."""

    async def complete(self, lock_token: str) -> None:
        pass
