"""One incident in virtual time: a host, a source and a real consumer, and what the healthy messages suffer."""

import asyncio
import json
import random
import threading
from dataclasses import dataclass
from datetime import timedelta
from itertools import count, product
from math import ceil
from typing import NamedTuple

from shared.idempotency import AfterRejection, Busy, Delivery, Rejected, SessionSettings
from shared.idempotency.errors import Released
from shared.idempotency.handlers.thread_pool import HandlerThreads
from shared.stores.memory import MemoryStore
from shared.transports import event_hubs, service_bus
from tests.idempotency.slow_store import MortalProcess, SlowStore
from tests.support.effect_bench import START, LoopClock, run_virtually

from .broker import consumer_of, limits, now

BAD_MESSAGES = ("bug", "hang", "crash", "unstorable")
OUTAGES = ("outage", "outage like a bug", "bad deployment")
"""All messages are healthy. An outage begins with the call of the first message that would otherwise be a bad one."""
OUTAGE_SECONDS = 600
SOURCES = ("queue", "session", "hub", "hub with one key")
SECONDS = (0.01, 60)
_FIRST_ARRIVAL = 100.0
_TWENTY_THEN_FIVE = [0] * 20 + [30] * 5
POSITIONS = {
    # When each message arrives, and which are bad.
    "first": (_TWENTY_THEN_FIVE, {0}),
    "last": (_TWENTY_THEN_FIVE, {19}),
    "alone": ([0] + [30] * 5, {0}),
    "several": (_TWENTY_THEN_FIVE, {2, 7, 8, 13, 17}),
    "steady": (range(0, 6000, 100), {10, 30, 50}),
}
_WARM_UP = -1
_MAX_DELIVERIES = 100
_FUNCTION_TIMEOUT = 1800


class Incident(NamedTuple):
    cause: str
    source: str
    position: str
    seconds: float
    """How long a run of the handler takes, give or take a half."""


INCIDENTS = [Incident(*each) for each in product(BAD_MESSAGES + OUTAGES, SOURCES, POSITIONS, SECONDS)]


@dataclass(frozen=True)
class Harm:
    rejected: int
    """How many healthy messages were dead-lettered or parked."""
    wait: int
    """The most seconds from the arrival of a healthy message until it was settled."""


def harm_of(incident: Incident, *, in_thread: bool) -> Harm:
    async def run():
        return await _Host(incident, in_thread).run()

    return run_virtually(run())


class _Host:
    def __init__(self, incident, in_thread):
        self.cause, self.source, position, self.seconds = incident
        offsets, self.bad = POSITIONS[position]
        self.arrivals = {_WARM_UP: 0.0} | {n: _FIRST_ARRIVAL + offset for n, offset in enumerate(offsets)}
        self.is_hub, self.in_thread = self.source.startswith("hub"), in_thread
        self.store = SlowStore(MemoryStore("key", clock=LoopClock()))
        self.slots = asyncio.Semaphore(16)
        self.settled, self.rejected = {}, set()
        self.outage_began = None
        self.hanging, self.end_of_test = set(), threading.Event()
        self.start_worker()

    async def run(self):
        try:
            await (self.read_hub() if self.is_hub else asyncio.gather(*map(self.receive, self.lanes())))
        finally:
            self.end_of_test.set()
        healthy = self.arrivals.keys() - (self.bad if self.cause in BAD_MESSAGES else set())
        assert self.rejected >= self.arrivals.keys() - healthy
        return Harm(len(healthy & self.rejected), ceil(max(self.settled[n] - self.arrivals[n] for n in healthy)))

    def key_of(self, n):
        return {"session": str(n % 4), "hub with one key": "one"}.get(self.source, str(n))

    def lanes(self):
        keys = dict.fromkeys(map(self.key_of, self.arrivals))
        return [[n for n in self.arrivals if self.key_of(n) == key] for key in keys]

    async def receive(self, lane):
        """Deliver the messages of a session, or one message of a queue."""
        for n in lane:
            await asyncio.sleep(self.arrivals[n] - now())
            for attempt in range(1, _MAX_DELIVERIES + 1):
                async with self.slots:
                    failure = await self.invoke([n], attempt)
                if not failure:
                    break
                if isinstance(failure, Released | asyncio.CancelledError):
                    await asyncio.sleep(60)  # until its lock expires
            else:
                self.settled[n] = now()
                self.rejected.add(n)

    async def read_hub(self):
        while unread := [n for n in self.arrivals if n not in self.settled]:
            await asyncio.sleep(self.arrivals[unread[0]] - now())
            batch = [n for n in unread if self.arrivals[n] <= now() + 0.001]
            for attempt in count(1):
                if not await self.invoke(batch, attempt):
                    break
                assert now() < 86_400, "The partition is stalled."
                await asyncio.sleep(min(2 ** (attempt - 1), 60))

    async def invoke(self, numbers, attempt):
        """Settle the messages, or return why the invocation failed."""
        is_due_for_deployment = self.cause == "bad deployment" and self.is_broken != self.is_deployment_bad()
        if self.worker.is_dead or is_due_for_deployment:
            self.start_worker()
        deliveries = [self.delivery(n, attempt) for n in numbers]
        if self.is_hub:
            call = self.consumer.consume_all(deliveries, retry_budget=event_hubs.RETRY_BUDGET)
        else:
            call = self.consumer.consume_all(
                deliveries, retry_budget=service_bus.RETRY_BUDGET, queue=limits(_MAX_DELIVERIES)
            )
        invocation = asyncio.create_task(call)
        self.worker.invocations.append(invocation)
        await asyncio.wait({invocation}, timeout=_FUNCTION_TIMEOUT)
        assert invocation.done(), "The host has killed the worker at functionTimeout."
        if failure := asyncio.CancelledError() if invocation.cancelled() else invocation.exception():
            return failure
        if busy := [each for each in invocation.result() if isinstance(each, Busy)]:
            return busy
        for n, outcome in zip(numbers, invocation.result(), strict=True):
            self.settled[n] = now()
            if isinstance(outcome, Rejected):
                self.rejected.add(n)
        return None

    def delivery(self, n, attempt):
        return Delivery(
            source="source",
            message_id=str(n),
            body=json.dumps({"n": n}).encode(),
            attempt=attempt,
            partition_key=self.key_of(n),
            enqueued_at=START + timedelta(seconds=self.arrivals[n]),
        )

    def is_deployment_bad(self):
        return self.cause == "bad deployment" and 0 <= now() - _FIRST_ARRIVAL + 0.001 < OUTAGE_SECONDS

    def start_worker(self):
        self.worker, self.is_broken = MortalProcess(self.store), self.is_deployment_bad()
        threads = HandlerThreads(16) if self.in_thread else None
        if threads:
            threads.run_in_turn(lambda event: event in self.hanging or event.wait())
        self.consumer = consumer_of(
            self.handler(self.worker, self.is_broken),
            store=self.worker,
            stream=self.is_hub,
            sessions=SessionSettings(_MAX_DELIVERIES, AfterRejection.GO_ON) if self.source == "session" else None,
            threads=threads,
            counts_crashes=True,
            timeout=max(5, 2 * self.seconds),
            invocation_limit=_FUNCTION_TIMEOUT - 10,
        )

    def handler(self, worker, is_broken):
        async def call_service(n):
            await asyncio.sleep(self.seconds * random.Random(n).uniform(0.5, 1.5))  # noqa: S311
            is_bad = n in self.bad
            if is_bad and self.cause.startswith("outage") and self.outage_began is None:
                self.outage_began = now()
            if self.outage_began is not None and now() < self.outage_began + OUTAGE_SECONDS:
                raise ConnectionError if self.cause == "outage" else KeyError
            if is_broken or (is_bad and self.cause == "bug"):
                raise KeyError
            if is_bad and self.cause == "crash":
                worker.die()
                await asyncio.sleep(0)

        def run_in_thread(thread, n, hangs):
            if hangs:  # Virtual time goes on without this thread, which cannot be cancelled.
                self.hanging.add(thread._has_ended)
                thread._has_posted.set()
                self.end_of_test.wait()
            thread.request(lambda: call_service(n))

        async def handle(message, work):
            n = message["n"]
            hangs = n in self.bad and self.cause == "hang"
            if self.in_thread:
                await work.thread.run(lambda: run_in_thread(work.thread, n, hangs))
            else:
                await (asyncio.Event().wait() if hangs else call_service(n))
            is_unstorable = n in self.bad and self.cause == "unstorable"
            work.upsert({"id": f"result-{n}", "ttl": 0 if is_unstorable else 60})

        return handle
