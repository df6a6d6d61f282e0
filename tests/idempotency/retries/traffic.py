"""Kinds of traffic for a queue, and what each costs under a retry policy."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from math import inf

from shared.idempotency import Holding, TransientFailure
from shared.stores.memory import MemoryStore
from tests.support.effect_bench import LoopClock, run_virtually

from .broker import WORK, Queue, consumer_of, handler_raising, limits, now


@dataclass(frozen=True, eq=False)
class Traffic:
    arrivals: Sequence[float]
    error: Callable[[], Exception]
    fails: Callable[[int, float], bool]
    """Whether a message fails at a time. One that fails at infinity cannot be recovered."""
    used: int = 0
    """Deliveries that the host has used up before the consumer sees a message."""


@dataclass(frozen=True)
class Cost:
    delay: float
    """The longest delay of a message that would have succeeded when it arrived, in seconds."""
    lost: int
    """Dead-lettered messages that would have succeeded later."""


def transient() -> TransientFailure:
    return TransientFailure("Not yet.", retry_after=30)  # few retries keep the tests fast


def steady(per_second: float, minutes: float) -> list[float]:
    return [n / per_second for n in range(int(per_second * minutes * 60))]


def outage(seconds: float, affects: Callable[[int], bool] = lambda n: True) -> Callable[[int, float], bool]:
    return lambda n, time: affects(n) and 60 < time < 60 + seconds


def flaky(share: float) -> Callable[[int, float], bool]:
    return lambda n, time: time < inf and random.Random(f"{n} {time:.3f}").random() < share  # noqa: S311


def every(step: int) -> Callable[..., bool]:
    return lambda n, time=0: n % step == 0


TRAFFIC = {
    "backlog, all healthy": Traffic([0.0] * 1200, KeyError, lambda n, time: False),
    "backlog, 2 % bugs": Traffic([0.0] * 1200, KeyError, every(50)),
    "backlog, 2 % transient for ever": Traffic([0.0] * 1200, transient, every(50)),
    "2 % bugs": Traffic(steady(2, 20), KeyError, every(50)),
    "2 % transient for ever": Traffic(steady(0.5, 80), transient, every(50)),
    "60 bugs in a row": Traffic(steady(1, 10), KeyError, lambda n, time: 100 <= n < 160),
    "30 bugs, then one healthy message": Traffic([0.0] * 30 + [200.0], KeyError, lambda n, time: n < 30),
    "5 % transient for 25 min": Traffic(steady(0.5, 30), transient, outage(1500, every(20))),
    "all transient for 25 min": Traffic(steady(0.1, 30), transient, outage(1500)),
    "quiet, all transient for 25 min": Traffic(steady(0.01, 30), transient, outage(1500)),
    "all transient for 3 h": Traffic(steady(0.02, 185), transient, outage(10800)),
    "5 % transient for 2 h": Traffic(steady(0.25, 125), transient, outage(7200, every(20))),
    "all raise for 5 s": Traffic(steady(10, 1.5), KeyError, outage(5)),
    "all raise for 5 s, 7 deliveries used": Traffic(steady(10, 1.5), KeyError, outage(5), used=7),
    "all raise for 25 min": Traffic(steady(0.2, 30), KeyError, outage(1500)),
    "99 % raise for 25 min": Traffic(steady(0.5, 30), KeyError, outage(1500, lambda n: n % 100 > 0)),
    "5 % raise for 5 min": Traffic(steady(2, 10), KeyError, outage(300, every(20))),
    "5 % raise for 25 min": Traffic(steady(1, 30), KeyError, outage(1500, every(20))),
    "10 % of tries raise": Traffic(steady(10, 2), KeyError, flaky(0.1)),
    "50 % of tries raise": Traffic(steady(10, 2), KeyError, flaky(0.5)),
}


@cache
def cost(name: str, max_deliveries: int, instances: int = 1, *, release: bool = True) -> Cost:
    """Run the traffic to its end. Without `release`, every failing message waits inside its invocation."""
    traffic, store = TRAFFIC[name], MemoryStore("key", clock=LoopClock())
    handler = handler_raising(lambda n: traffic.error() if traffic.fails(n, now()) else None)
    consumers = [consumer_of(handler, store=store, holding=Holding(release=release)) for _ in range(instances)]
    queue = Queue(limits(max_deliveries), *consumers)

    async def run() -> None:
        for time in traffic.arrivals:
            queue.send(at=time, used=traffic.used)
        recoverable = {n for n in range(len(traffic.arrivals)) if not traffic.fails(n, inf)}
        while recoverable - queue.completed.keys() - queue.dead.keys():
            await queue.run(60)
        await queue.stop()

    run_virtually(run())
    unaffected = [n for n in queue.completed if not traffic.fails(n, traffic.arrivals[n] + WORK)]
    delay = max((queue.completed[n] - traffic.arrivals[n] for n in unaffected), default=0)
    return Cost(delay, sum(not traffic.fails(n, inf) for n in queue.dead))
