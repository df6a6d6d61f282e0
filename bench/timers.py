"""Measure whether a billing timer's cost for each member grows with their number, and how large its record gets.

    python -m bench.timers [--members 5000 50000]

Each member gets one external call and one invoice. A failing member's step fails once, and succeeds when the timer
retries it, so the work for a member does not depend on how long the run takes. The store is in memory, and each request
takes 6 ms of virtual time, so only the CPU times depend on the machine.
"""

import argparse
import json
import logging
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, cast

from azure.functions.timer import TimerRequest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Create, Effect, NotPerformed, Occurrence, Operation, UnitOfWork
from shared.stores.memory import MemoryStore
from shared.testing.fakes.loop import Loop, VirtualClock
from shared.transports.timers.progress import Progress

from .isolation import DistantStore, run_in_virtual_time
from .measuring import MILLISECONDS

TIMER = "billing"
_DUE = datetime(2027, 2, 1, 2, tzinfo=UTC)
_FAILING_PERCENTAGES = (0, 10)
_OUTAGE = timedelta(minutes=1)
"""How long a failing member's bank is down after the first call. This outlasts a try, but not the pause after it."""
_RESUME_SECONDS = 300


@dataclass(frozen=True, slots=True)
class Cost:
    requests: int
    cpu_seconds: float
    largest_record: int
    """The bytes of the largest document that the timer has written to its own partition."""


class MeasuredStore(MemoryStore):
    largest_record = 0

    async def commit(self, partition: str, operations: Sequence[Operation], *args: Any, **kwargs: Any) -> Any:
        if partition == TIMER:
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, nargs="+", default=[5_000, 50_000], help="default: %(default)s")
    run(parser.parse_args().members)


if __name__ == "__main__":
    main()
