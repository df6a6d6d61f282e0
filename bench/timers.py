"""Measure whether a billing timer's cost for each member grows with their number, and how large its record gets.

    python -m bench.timers [--members 5000 50000]

Each member gets one external call and one invoice. A failing member's step fails once, and succeeds when the timer
retries it, so the work for a member does not depend on how long the run takes. The store is in memory, and each request
takes 6 ms of virtual time, so only the CPU times depend on the machine.

The second table shows how long some slow members delay the healthy ones. Its times are virtual, and so exact.
"""

import argparse
import asyncio
import json
import logging
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, cast

from azure.functions.timer import TimerRequest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Create, Effect, NotPerformed, Occurrence, Operation, UnitOfWork
from shared.stores.memory import MemoryStore
from shared.testing.fakes.loop import Loop, VirtualClock
from shared.timers.progress import Progress
from shared.timers.scheduled import DEFAULT_CONCURRENCY

from .isolation import DistantStore, run_in_virtual_time
from .measuring import MILLISECONDS

TIMER = "billing"
_DUE = datetime(2027, 2, 1, 2, tzinfo=UTC)
_FAILING_PERCENTAGES = (0, 10)
_OUTAGE = timedelta(minutes=1)
"""How long a failing member's bank is down after the first call. This outlasts a try, but not the pause after it."""
_RESUME_SECONDS = 300
_SLOW_SECONDS = 10
"""A member whose step takes this long is not counted as healthy."""
_FOR_EVER = 1e9
_STEP_SECONDS: Mapping[str, Callable[[int, Random], float]] = {
    "all take 0.3 s": lambda _number, _random: 0.3,
    "median 0.3 s, 99th percentile 3 s": lambda _number, random: random.lognormvariate(-1.2, 1),
    "1% take 30 s": lambda number, _random: 30 if number % 100 == 7 else 0.3,
    "1% hang": lambda number, _random: _FOR_EVER if number % 100 == 7 else 0.3,
}
_TIMEOUTS = {"1% hang": (None, 60)}


@dataclass(frozen=True, slots=True)
class Cost:
    requests: int
    cpu_seconds: float
    largest_record: int
    """The bytes of the largest document that the timer has written to its own partition."""


class MeasuredStore(MemoryStore):
    largest_record = 0
    record_writes = 0

    async def commit(self, partition: str, operations: Sequence[Operation], *args: Any, **kwargs: Any) -> Any:
        if partition == TIMER:
            self.record_writes += 1
            sizes = [len(json.dumps(getattr(operation, "body", {}))) for operation in operations]
            self.largest_record = max(self.largest_record, *sizes)
        return await super().commit(partition, operations, *args, **kwargs)


def billing_app(charges: Counter[str], failing: frozenset[str], clock: VirtualClock) -> IdempotentApp:
    app = IdempotentApp(database="gym")
    members = app.container("members", partition_key="/member")
    outage_ends: dict[str, datetime] = {}

    @app.on_timer(
        "0 0 2 1 * *", name=TIMER, container=members, for_each={"id": "member"}, effects=[Effect(name="charge")]
    )
    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        async def charge(_key: str) -> None:
            now = clock.now()
            if occurrence.step in failing and now < outage_ends.setdefault(occurrence.step, now + _OUTAGE):
                raise NotPerformed("The card's bank is down.")
            charges[occurrence.step] += 1

        await work.effect("charge", charge, request={})
        work.create({"id": f"invoice-{occurrence.due:%Y-%m}"})

    return app


async def _bill(loop: Loop, members: Sequence[str], failing: frozenset[str]) -> Cost:
    """Run one month, until every member is billed."""
    clock = VirtualClock(loop, _DUE)
    memory = MeasuredStore("member", clock)
    for member in members:
        await memory.commit(member, [Create("member", {})])
    store = DistantStore(memory)
    charges = Counter[str]()
    app = billing_app(charges, failing, clock)
    runtime = Runtime(app, {}, Adapters(store=lambda _: cast(Any, store), clock=clock))

    started = time.process_time()
    with suppress(NotPerformed):  # A firing raises its first failure, after the other steps have run.
        await runtime.run_timer(TIMER, TimerRequest(past_due=False, schedule_status={"Next": _DUE.isoformat()}))
    while (progress := await Progress.read(runtime.consumers[TIMER].consumer)) and _is_unfinished(progress):
        await clock.sleep(_RESUME_SECONDS)
        await runtime.resume_timers()
    cpu_seconds = time.process_time() - started

    assert charges == Counter(members), "A member was missed, or charged twice."
    return Cost(store.requests, cpu_seconds, memory.largest_record)


def _is_unfinished(progress: Progress) -> bool:
    return progress.begun < progress.total or bool(progress.steps())


def measure(count: int, failing_percentage: int) -> Cost:
    members = [f"member-{number:06}" for number in range(count)]
    failing = frozenset(member for number, member in enumerate(members) if number % 100 < failing_percentage)
    loop = Loop()  # type: ignore[abstract]
    return run_in_virtual_time(loop, _bill(loop, members, failing))


async def _wait_behind_slow_members(loop: Loop, seconds: Mapping[str, float], limit: float | None) -> tuple[float, int]:
    """Return the seconds until the last healthy member is billed, and the writes of the record until then."""
    clock = VirtualClock(loop, _DUE)
    memory = MeasuredStore("member", clock)
    for member in seconds:
        await memory.commit(member, [Create("member", {})])

    app = IdempotentApp(database="gym")
    members = app.container("members", partition_key="/member")
    waiting = {member for member in seconds if seconds[member] < _SLOW_SECONDS}
    all_billed = asyncio.Event()
    options: dict[str, Any] = {"timeout": limit} if limit else {}

    @app.on_timer("0 0 2 1 * *", name=TIMER, container=members, for_each={"id": "member"}, **options)
    async def bill(occurrence: Occurrence, work: UnitOfWork) -> None:
        await clock.sleep(seconds[occurrence.step])
        work.create({"id": "invoice"})
        waiting.discard(occurrence.step)
        if not waiting:
            all_billed.set()

    store = DistantStore(memory)
    runtime = Runtime(app, {}, Adapters(store=lambda _: cast(Any, store), clock=clock))

    async def resume() -> None:
        while True:
            await clock.sleep(_RESUME_SECONDS - clock.now().timestamp() % _RESUME_SECONDS)
            await runtime.resume_timers()

    firing = runtime.run_timer(TIMER, TimerRequest(past_due=False, schedule_status={"Next": _DUE.isoformat()}))
    invocations = [asyncio.create_task(firing), asyncio.create_task(resume())]
    await all_billed.wait()
    result = (clock.now() - _DUE).total_seconds(), memory.record_writes

    for invocation in invocations:
        invocation.cancel()
    await asyncio.gather(*invocations, return_exceptions=True)
    return result


def _print_slow_members(count: int) -> None:
    print(f"| {count:,} members | until the last healthy one, s | with all slots busy, s | writes of the record |")
    print("|---|---|---|---|")
    for name, seconds_of in _STEP_SECONDS.items():
        random = Random(1)  # noqa: S311 - only for the durations
        seconds = {f"member-{number:06}": seconds_of(number, random) for number in range(count)}

        for limit in _TIMEOUTS.get(name, [None]):
            loop = Loop()  # type: ignore[abstract]
            waited, writes = run_in_virtual_time(loop, _wait_behind_slow_members(loop, seconds, limit))

            busy = sum(min(each, limit or each) for each in seconds.values()) / DEFAULT_CONCURRENCY
            least = "" if name in _TIMEOUTS and not limit else f"{busy:,.0f}"
            label = f"{name}, with `timeout={limit}`" if limit else name
            print(f"| {label} | {waited:,.0f} | {least} | {writes} |", flush=True)


def run(counts: Sequence[int]) -> None:
    logging.disable(logging.ERROR)  # Each failing member would log a line.
    measure(1, 0)  # imports what the library loads on first use

    print("| members | failing | requests for a member | CPU for a member, ms | largest record document, KB |")
    print("|---|---|---|---|---|")
    for percentage in _FAILING_PERCENTAGES:
        for count in counts:
            cost = measure(count, percentage)
            each = f"{cost.requests / count:.2f} | {cost.cpu_seconds / count * MILLISECONDS:.2f}"
            print(f"| {count:,} | {percentage}% | {each} | {cost.largest_record / 1000:.0f} |", flush=True)

    print()
    _print_slow_members(counts[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, nargs="+", default=[5_000, 50_000], help="default: %(default)s")
    run(parser.parse_args().members)


if __name__ == "__main__":
    main()
