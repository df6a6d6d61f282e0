"""Runs an app that numbers each account's messages and publishes them, and does the work of the Functions host."""

import asyncio
import itertools
import json
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from random import Random
from unittest.mock import patch

from shared.app import Adapters, IdempotentApp
from shared.app.wiring.runtime import Runtime
from shared.app.wiring.triggers import FEED_PAGE, FEED_POLL_MILLISECONDS
from shared.idempotency import Delivery, OutboxParked, Processed, RelayRetrying, TransientFailure
from shared.relay.brokers import Brokers
from shared.relay.feed import entries_in
from shared.relay.sender import SendingRefused
from shared.testing.fakes.loop import VirtualClock

from .services import LEASES, QUERY_SECONDS, SEND_SECONDS, WRITE_SECONDS, Broker, Database, Instance, Sender, now

_CONCURRENT_CALLS = 16
_INVOCATION_CPU_SECONDS = 0.003


def no_key(account):
    return {}


def session_id(account):
    return {"session_id": account}


def partition_key(account):
    return {"partition_key": account}


def _app(key, options):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    events = app.topic("events", **options)

    @app.on_queue("deposits", container=accounts, partition="account", publishes=[events])
    async def deposit(message: dict, work):
        total = await work.get("total") or {"id": "total", "count": 0}
        count = total["count"] + 1
        work.upsert(total | {"count": count})
        work.publish(events.message([message["account"], count], **key(message["account"])))

    return app


class Deployment:
    """Leaving the context stops every task that `start` has started, and raises their errors."""

    def __init__(self, key=no_key, *, seed=0, **destination):
        self.random = Random(seed)  # noqa: S311 - a seeded simulation
        self.clock = VirtualClock(asyncio.get_running_loop(), datetime(2030, 1, 1, tzinfo=UTC))
        self.database = Database(self.clock)
        self.broker = Broker()

        self.committed = 0
        self.failed_rounds = 0
        self.parked_at = []
        self.invocations = []
        """The duration of each invocation of the relay or the sweep."""

        self._app = _app(key, destination)
        self._ids = itertools.count()
        self._checkpoints = Counter()
        self._tasks = []
        self._workers = []
        self._producer = self.worker(is_producer=True)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        for task in self._tasks:
            task.cancel()
        for task in self._tasks:
            with suppress(asyncio.CancelledError):
                await task
        for worker in self._workers:
            await worker.close()

    @property
    def published(self):
        return len(self.broker.arrived)

    def start(self, coroutine):
        self._tasks.append(asyncio.create_task(coroutine))
        return self._tasks[-1]

    def worker(self, *, is_producer=False, custom_sender=False):
        instance = Instance(self.database, self.random, is_producer=is_producer)
        numbers = itertools.count()
        custom = Sender(self.broker, instance, 0)
        adapters = Adapters(
            store=lambda _: instance,
            sender=(lambda _: custom) if custom_sender else None,
            hook=self._observe,
            clock=self.clock,
            random=self.random.random,
        )
        with patch.object(Brokers, "sender", lambda *_: Sender(self.broker, instance, next(numbers))):
            self._workers.append(Runtime(self._app, {}, adapters))
        return self._workers[-1]

    async def produce(self, accounts, *, lease=0):
        """Commit one message for each of these account numbers of a lease."""
        for account in accounts:
            await self.consume(self._producer, account * LEASES + lease)
            await asyncio.sleep(0.0001)

    async def consume(self, worker, account):
        body = json.dumps({"account": str(account)}).encode()
        delivery = Delivery(source="deposits", message_id=str(next(self._ids)), body=body, attempt=1)
        outcome = await worker.consumers["deposits"].consumer.consume(delivery)
        assert isinstance(outcome, Processed)
        self.committed += 1

    def start_consumers(self, instances):
        """Work on an endless backlog for the accounts of the first lease."""

        async def receive(worker):
            while True:
                await worker.stores["accounts"].spend(SEND_SECONDS, _INVOCATION_CPU_SECONDS)
                with suppress(TransientFailure):
                    await self.consume(worker, self.random.randrange(5000) * LEASES)

        for _ in range(instances):
            worker = self.worker()
            for _ in range(_CONCURRENT_CALLS):
                self.start(receive(worker))

    async def feed(self, worker, lease=0, poll_seconds=FEED_POLL_MILLISECONDS / 1000):
        """Pass a lease's pages to the relay. The host's own reads are retried without limit, which is optimistic."""
        instance = worker.stores["accounts"]
        position = self._checkpoints[lease]
        while True:
            documents, end = await self.database.page(lease, position, FEED_PAGE)
            await _read_feed(instance, lease, len(documents))
            if not documents:
                await asyncio.sleep(poll_seconds)
                continue

            await instance.spend(0, _INVOCATION_CPU_SECONDS + len(documents) * 0.0001)
            entries = entries_in(documents, "account")
            for retries in itertools.count():
                if await self._invoke(worker.relays["accounts"].relay(entries, repeated=retries > 0)):
                    break
                await asyncio.sleep(min(60, 2**retries))

            await instance.spend(WRITE_SECONDS)
            self._checkpoints[lease] = position = end

    async def sweep(self, worker):
        while True:
            await self._invoke(worker.sweep())
            await asyncio.sleep(60)

    async def _invoke(self, call):
        started = now()
        try:
            await call
        except (TransientFailure, SendingRefused):
            return False
        finally:
            self.invocations.append(now() - started)
        return True

    def _observe(self, event):
        if isinstance(event, OutboxParked):
            self.parked_at.append(now())
        if isinstance(event, RelayRetrying):
            self.failed_rounds += 1


async def _read_feed(instance, lease, documents):
    while True:
        try:
            return await instance.request("feed", lease, 5 + documents / 10, QUERY_SECONDS)
        except TransientFailure as failure:
            await asyncio.sleep(failure.retry_after)
