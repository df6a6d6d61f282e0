"""The database, the provider and the broker, and a worker's unreliable connection to them."""

import asyncio
from collections import Counter
from functools import partial

from shared.idempotency import CommitConflict, Done, Doubtful, NotPerformed, Refused, TransientFailure, Unsent
from shared.idempotency.database.store import Traits
from shared.stores.memory import MemoryStore
from tests.support.effect_bench import LoopClock

from .oracle import Commit, History

PARTITION = "p"
CALL_TIMEOUT = 25
"""Seconds: long enough for two renewals of the lease."""
_LATENCIES = (0.001, 0.0043, 0.031)
_MOST_FAULTS = 5
"""In one run, so that every message can end."""
_READ_FAULTS = ("unavailable", "slow", "crash")
_WRITE_FAULTS = (*_READ_FAULTS, "lost request", "lost response", "lands late")


class Services:
    """The state outside the workers."""

    partition_property = "partition"
    traits = Traits()

    def __init__(self, scenario, choices):
        self.scenario, self.choices = scenario, choices
        self.history, self.log, self.faults = History(), [], Counter()
        self.clock = LoopClock()
        self.store = MemoryStore(partition_property="partition", clock=self.clock)
        self.read, self.claimed = self.store.read, self.store.claimed
        self.tasks = []
        self.versions = [{}]
        """The partition after each commit; a lagging replica serves an older one."""
        self.feed = asyncio.Queue()
        self.receipts = {}

    def start(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))
        return self.tasks[-1]

    def note(self, *words):
        self.log.append((self.clock.monotonic(), *words))

    def pick(self, usual, faults):
        """One of the usual options or, while the budget lasts, sometimes a fault."""
        faults = faults if self.faults.total() < _MOST_FAULTS else ()
        picked = (*usual, *faults)[self.choices.pick(len(usual) + len(faults), len(faults))]
        if picked in faults:
            self.faults[picked] += 1
        return picked

    async def commit(self, _, operations):
        etags, _ = await self.apply(operations, self.clock.monotonic())
        return etags

    async def apply(self, operations, sent):
        try:
            etags = await self.store.commit(PARTITION, operations)
        except CommitConflict as conflict:
            conflict.bookmark = str(len(self.versions) - 1)
            raise
        written = {each.id: await self.store.read(PARTITION, each.id) for each in operations}
        self.versions.append(self.versions[-1] | written)
        for document in filter(None, written.values()):
            marker = document.body.get("marker")
            if marker and "claim" not in marker:
                self.history.commits.append(Commit(marker["messageId"], marker["result"], sent, self.clock.monotonic()))
            elif entry := Unsent.read(document.body, partition=PARTITION, etag=document.etag):
                self.feed.put_nowait(entry)
        return etags, len(self.versions) - 1

    async def perform(self, place, declined, key):
        if declined:
            raise Refused("declined")
        if not (self.scenario.honours_keys and key in self.receipts):
            self.receipts[key] = f"receipt {place}"
            self.history.calls.append((place, key, self.clock.monotonic()))
        return self.receipts[key]

    async def look_up(self, key):
        # The provider does not know what is on its way: the library's waits have to cover that.
        return Done(self.receipts[key]) if key in self.receipts else None


class Connection:
    """The store, provider client and sender of one worker process. A request that was sent outlives a crash."""

    partition_property = "partition"
    traits = Traits()

    def __init__(self, services, name):
        self.task, self.crashed = None, False
        self._services, self._name = services, name
        self._session = 0

    async def read(self, partition, id, *, bookmark=None):
        return (await self.read_many(partition, [id], bookmark=bookmark)).get(id)

    async def read_across(self, places):
        found = await self.read_many(PARTITION, [id for _, id in places])
        return {(PARTITION, id): document for id, document in found.items()}

    async def read_many(self, _, ids, *, bookmark=None):
        services = self._services

        async def serve():
            lag = services.pick((0, 1, 9), ()) if services.scenario.replica_lags else 0
            self._session = max(self._session, int(bookmark or 0), len(services.versions) - 1 - lag)
            return {id: found for id in ids if (found := services.versions[self._session].get(id))}

        return await self._request("read", ids, serve)

    async def latest_bookmark(self, _):
        return str(len(self._services.versions) - 1) if self._services.scenario.replica_lags else None

    async def commit(self, _, operations):
        serve = partial(self._services.apply, operations, self._services.clock.monotonic())
        etags, version = await self._request("commit", operations, serve, _WRITE_FAULTS)
        self._session = max(self._session, version)
        return etags

    async def claimed(self, since, until):
        return await self._request("list", "claims", partial(self._services.store.claimed, since, until))

    async def unsent(self, since, until):
        return await self._request("list", "outbox", partial(self._services.store.unsent, since, until))

    async def perform(self, place, declined, key):
        serve = partial(self._services.perform, place, declined, key)
        try:
            return await self._request("call", key, serve, _WRITE_FAULTS)
        finally:
            if self.task.done() and not self.crashed:
                self._services.history.orphans.append(place)

    async def look_up(self, key):
        return await self._request("look up", key, partial(self._services.look_up, key))

    async def send(self, messages):
        async def serve():
            self._services.history.sent += [message.body.decode() for message in messages]
            return messages

        return await self._request("send", messages, serve, (*_READ_FAULTS, "lost response"))

    async def _request(self, kind, subject, serve, faults=_READ_FAULTS):
        if self.crashed:
            raise asyncio.CancelledError
        services = self._services
        fate = services.pick(_LATENCIES, faults)
        services.note(self._name, kind, fate, subject)
        lost = (Doubtful if kind == "commit" else TransientFailure)("no response")
        if fate in ("unavailable", "lost request"):
            await asyncio.sleep(_LATENCIES[0])
            refusal = NotPerformed if kind == "call" else TransientFailure
            raise refusal("throttled") if fate == "unavailable" else lost
        late, slow = (CALL_TIMEOUT + 3, CALL_TIMEOUT - 3) if kind == "call" else (0.5, 4)
        there = fate if fate in _LATENCIES else late if fate == "lands late" else _LATENCIES[0]
        arriving = services.start(self._arrive(there, serve))
        if fate == "crash":
            self.crashed = True
            self.task.cancel()
        if fate == "lands late" and kind == "commit":
            raise lost
        await asyncio.sleep(slow if fate == "slow" else 2 * there)
        if self.crashed:
            raise asyncio.CancelledError
        if fate == "lost response":
            raise lost
        return arriving.result()

    async def _arrive(self, delay, serve):
        await asyncio.sleep(delay)
        return await serve()
