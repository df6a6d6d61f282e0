"""Failures that can hold up healthy messages on a queue, in sessions, with strict versions or on an event hub."""

import asyncio
import json
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import count, cycle
from math import ceil
from typing import NamedTuple

from shared.idempotency import Delivery, Effect, NotPerformed, Rejected, SessionSettings, TransientFailure, Versions
from shared.stores.memory import MemoryStore
from shared.transports.event_hubs import RETRY_BUDGET
from tests.support.effect_bench import START, LoopClock, run_virtually

from .broker import WORK, Queue, consumer_of, limits, now
from .incidents import Harm

_BATCH = 100


class Message(NamedTuple):
    at: float
    key: str
    is_bad: bool = False
    """Whether it can never succeed."""
    version: int = 0


class Unlisted(Exception):
    """An app's own exception, or a client's that is not in `transient=`."""


def listed():
    return TransientFailure("The service is down.", retry_after=30)  # few retries keep the tests fast


def provider():
    return NotPerformed("The provider is down.", retry_after=30)


def database():
    return TransientFailure("The database is down.", retry_after=30)


@dataclass(frozen=True)
class Case:
    source: str
    """A queue, session or hub. With strict versions, it is "strict" for a queue, "strict session" or "strict hub"."""
    messages: Sequence[Message]
    error: Callable[[], Exception] = KeyError
    outage: tuple[float, float] = (0, 0)
    """From when until when healthy messages fail too."""
    affects: Callable[[Message], bool] = lambda message: True
    flaky: float = 0.0
    """The share of all tries that fail at random."""
    restarts: Sequence[float] = ()
    workers: int = 1
    """The instances that read a queue, or the worker processes that take turns with a hub partition."""
    max_deliveries: int = 100
    lock: float = 60
    seconds: float = 1200
    """When the run ends, even if messages still wait."""


def steady(per_second, seconds, is_bad=lambda n: False, key=str):
    return [Message(n / per_second, key(n), is_bad(n)) for n in range(int(per_second * seconds))]


def backlog(size, is_bad=lambda n: False):
    return [Message(0, str(n), is_bad(n)) for n in range(size)]


def with_bad_burst(messages):
    return sorted(messages + [Message(61, f"bad {n}", is_bad=True) for n in range(40)])


def versions(size, *, every, entities):
    return [Message(n * every, str(n % entities), version=n // entities + 1) for n in range(size)]


def lose_a_version(messages, *, is_sent):
    """Version 3 of entity 0 is missing or bad, so its later versions cannot succeed either."""
    marked = [each._replace(is_bad=each.key == "0" and each.version >= 3) for each in messages]
    return [each for each in marked if is_sent or not is_predecessor(each)]


def is_predecessor(message):
    return (message.key, message.version) == ("0", 3)


_TEN_MINUTES = {"messages": steady(0.1, 720), "outage": (60, 660)}
OUTAGES = {
    "listed outage": {"error": listed},
    "unlisted outage": {"error": Unlisted},
    "outage as KeyError": {},
    "bad deployment": {"restarts": (60, 660)},
    "database outage": {"error": database},
    "provider outage": {"error": provider},
}
_FIVE_ENTITIES, _ONE_ENTITY = versions(150, every=2, entities=5), versions(60, every=0, entities=1)
_LATE = [each._replace(at=5) if each.version == 1 else each for each in _ONE_ENTITY[1:21] + _ONE_ENTITY[:1]]
_PREDECESSOR_FAILS = {"messages": _FIVE_ENTITIES, "affects": is_predecessor}
_STRICT = {
    "one version missing": Case("strict", lose_a_version(_FIVE_ENTITIES, is_sent=False)),
    "version 1 after 20 others": Case("strict", _LATE),
    "60 in order": Case("strict", _ONE_ENTITY),
    "bad predecessor": Case("strict", lose_a_version(_FIVE_ENTITIES, is_sent=True)),
    "predecessor raises for 100 s": Case("strict", **_PREDECESSOR_FAILS, outage=(0, 120)),
    "predecessor raises for 80 s, heavy traffic": Case(
        "strict", versions(250, every=0.5, entities=5), outage=(0, 85), affects=is_predecessor
    ),
    "predecessor transient for 10 min": Case("strict", **_PREDECESSOR_FAILS, error=listed, outage=(0, 620)),
    "first of 60 transient for 20 s": Case("strict", _ONE_ENTITY, listed, (0, 20)),
    "first of 60 transient for 200 s": Case("strict", _ONE_ENTITY, listed, (0, 200)),
    **{
        name: Case("strict", versions(72, every=10, entities=3), outage=(60, 660), seconds=2400, **options)
        for name, options in OUTAGES.items()
    },
}
CASES = {
    **{
        f"{source}: {name}": Case(source, **_TEN_MINUTES, **options)
        for source in ("queue", "session", "hub")
        for name, options in OUTAGES.items()
    },
    "queue: one bad": Case("queue", steady(0.2, 400, lambda n: n == 5)),
    "queue: 40 bad at once": Case("queue", with_bad_burst(steady(0.2, 700))),
    "queue: 20% of tries fail": Case("queue", backlog(300), Unlisted, flaky=0.2),
    "session: one bad": Case("session", steady(0.2, 400, lambda n: n == 5)),
    "session: 40 bad at once": Case("session", with_bad_burst(steady(0.2, 300))),
    "session: 40 unlisted errors at once": Case("session", with_bad_burst(steady(0.2, 300)), Unlisted),
    "session: 20 bad first": Case("session", backlog(80, lambda n: n < 20)),
    "session: 20% bad": Case("session", steady(1, 600, lambda n: n % 5 == 2)),
    "session: listed error in 10%": Case("session", steady(1, 400, lambda n: n % 10 == 7), listed),
    "session: 20% of tries fail": Case("session", backlog(300), Unlisted, flaky=0.2),
    "hub: one KeyError": Case("hub", steady(0.5, 300, lambda n: n == 25)),
    "hub: one unlisted error": Case("hub", steady(0.5, 300, lambda n: n == 25), Unlisted),
    "hub: two unlisted errors": Case("hub", steady(0.5, 300, lambda n: n in (25, 26)), Unlisted),
    "hub: two unlisted errors of one key": Case(
        "hub", steady(0.5, 300, lambda n: n in (25, 26), lambda n: "one"), Unlisted
    ),
    "hub: one listed error": Case("hub", steady(0.5, 300, lambda n: n == 25), listed),
    "hub: bad first": Case("hub", steady(0.5, 300, lambda n: n == 0)),
    "hub: bad first, four workers": Case("hub", steady(0.5, 300, lambda n: n == 0), workers=4),
    "hub: bad deployment, four workers": Case("hub", **_TEN_MINUTES, restarts=(60, 660), workers=4),
    "hub: partition moves": Case("hub", backlog(150, lambda n: n == 50), restarts=(20,)),
    "hub: partition moves, two bad": Case("hub", backlog(150, lambda n: n in (50, 60)), restarts=(20,)),
    "hub: 2% unlisted errors": Case("hub", [Message(n // 50 * 30, str(n), n % 50 == 7) for n in range(600)], Unlisted),
    "hub: 20% of tries fail": Case("hub", backlog(300), Unlisted, flaky=0.2),
    "hub: ConnectionError for the end of a batch": Case(
        "hub", backlog(4), ConnectionError, (0, 300), lambda message: message.key in "23"
    ),
    "hub: ConnectionError for ever in the last event": Case("hub", backlog(4, lambda n: n == 3), ConnectionError),
    **{
        f"strict: {name}{variant}": replace(case, **changes)
        for name, case in _STRICT.items()
        for variant, changes in {
            "": {},
            ", three workers": {"workers": 3},
            ", 10 deliveries": {"max_deliveries": 10},
        }.items()
    },
    "strict: first of 60 transient for 200 s, 11 deliveries": Case(
        "strict", _ONE_ENTITY, listed, (0, 200), max_deliveries=11
    ),
    "strict: first of 60 transient for 65 min": Case("strict", _ONE_ENTITY, listed, (0, 3900), seconds=7200),
}


def harm_in(case: Case, *, times_rejected: bool = True) -> Harm:
    """A healthy message that is still waiting when the run ends counts with its wait until then.

    Without `times_rejected`, the waits of rejected messages are left out.
    """

    async def run():
        ended, rejected = await (_read_hub(case) if case.source.endswith("hub") else _read_queue(case))
        healthy = _healthy(case)
        timed = healthy if times_rejected else healthy - rejected
        waits = [ended.get(n, case.seconds) - case.messages[n].at for n in timed]
        return Harm(len(healthy & rejected), ceil(max(waits)))

    return run_virtually(run())


def _healthy(case):
    return {n for n, message in enumerate(case.messages) if not message.is_bad}


class _Store(MemoryStore):
    def __init__(self, case):
        super().__init__("key", clock=LoopClock())
        self._outage = case.outage if case.error is database else (0, 0)

    def _check(self):
        if self._outage[0] <= now() < self._outage[1]:
            raise database()

    async def read(self, *args, **options):
        self._check()
        return await super().read(*args, **options)

    async def commit(self, *args):
        self._check()
        return await super().commit(*args)


def _starter(case):
    """Return a function that builds the consumer of a new worker process."""
    store, chance = _Store(case), random.Random(1).random  # noqa: S311

    async def call(message):
        await asyncio.sleep(WORK)
        is_down = case.outage[0] <= now() < case.outage[1] and case.affects(message) and case.error is not database
        if message.is_bad or is_down or chance() < case.flaky:
            raise case.error()

    async def handler(body, work):
        message = case.messages[body["n"]]
        await (
            work.effect("call", lambda key: call(message), request=body) if case.error is provider else call(message)
        )

    strict = Versions(lambda delivery: case.messages[int(delivery.message_id)].version, strict=True)
    return lambda: consumer_of(
        handler,
        store=store,
        stream=case.source.endswith("hub"),
        sessions=SessionSettings(case.max_deliveries) if case.source.endswith("session") else None,
        versions=strict if case.source.startswith("strict") else None,
        effects=[Effect(name="call")] if case.error is provider else [],
    )


class _TimedQueue(Queue):
    def __init__(self, *args):
        super().__init__(*args)
        self.dead_at = {}

    async def dead_letter(self, lock_token, reason, description):
        self.dead_at[int(lock_token)] = now()
        await super().dead_letter(lock_token, reason, description)


async def _read_queue(case):
    start = _starter(case)
    queue = _TimedQueue(limits(case.max_deliveries, case.lock), *(start() for _ in range(case.workers)))
    for message in case.messages:
        session = message.key if case.source.endswith("session") else None
        queue.send(at=message.at, partition_key=message.key, session_id=session)
    for at in case.restarts:
        for worker in range(case.workers):
            asyncio.get_running_loop().call_at(at - WORK, queue.restart, worker, start())
    healthy = _healthy(case)
    while now() < case.seconds and healthy - queue.completed.keys() - queue.dead.keys():
        await queue.run(min(60, case.seconds - now()))
    await queue.stop()
    return dict.fromkeys(queue.dead, now()) | queue.dead_at | queue.completed, set(queue.dead)


async def _read_hub(case):
    start, ended, parked = _starter(case), {}, set()

    def event(n, attempt):
        at, key, *_ = case.messages[n]
        body, enqueued_at = json.dumps({"n": n}).encode(), START + timedelta(seconds=at)
        return Delivery(
            source="hub", message_id=str(n), body=body, attempt=attempt, partition_key=key, enqueued_at=enqueued_at
        )

    async def run_batch(batch, workers):
        for attempt in count(1):
            try:
                return await next(workers).consume_all([event(n, attempt) for n in batch], retry_budget=RETRY_BUDGET)
            except Exception:  # noqa: BLE001 - the host retries the batch
                await asyncio.sleep(min(2 ** (attempt - 1), 60))
        return None

    async def read_from_checkpoint(workers):
        while unread := range(len(ended), len(case.messages)):
            await asyncio.sleep(case.messages[unread[0]].at - now() + 0.01)
            batch = [n for n in unread[:_BATCH] if case.messages[n].at <= now()]
            outcomes = await run_batch(batch, workers)
            ended.update(dict.fromkeys(batch, now()))
            parked.update(n for n, outcome in zip(batch, outcomes, strict=True) if isinstance(outcome, Rejected))

    for until in (*case.restarts, case.seconds):
        with suppress(TimeoutError):
            async with asyncio.timeout_at(until):
                await read_from_checkpoint(cycle([start() for _ in range(case.workers)]))
    return ended, parked
