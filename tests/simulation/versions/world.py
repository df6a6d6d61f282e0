"""Runs one scenario on real consumers, and tells the oracle of each commit and outcome."""

import asyncio
import json
from contextlib import suppress
from datetime import timedelta
from itertools import batched, count

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import DeliveryEnded, Doubtful, Holding, State, UnitOfWork, Versions
from shared.stores.memory import MemoryStore
from shared.testing.verifier.choices import seeded
from shared.transports import event_hubs
from tests.idempotency.retries.broker import Queue, limits, now
from tests.support import event_batches
from tests.support.effect_bench import LoopClock

from ..generated.oracle import Violation
from .oracle import Oracle
from .scenario import Change

_LONGEST = timedelta(minutes=3)
_LATENCY = 0.01
_TIME_LIMIT = 24 * 3600


class Database(MemoryStore):
    def __init__(self, world):
        super().__init__("tenant", clock=LoopClock())
        self._world = world

    async def read(self, *arguments, **options):
        await self._world.request()
        return await super().read(*arguments, **options)

    async def commit(self, partition, operations):
        world = self._world
        await world.request()
        etags = await super().commit(partition, operations)

        for operation in operations:
            world.note_write(operation.body)
        if world.scenario.loses_responses and world.random.random() < 0.1:
            raise Doubtful("The response was lost.")
        return etags


class World:
    def __init__(self, scenario, schedule):
        self.scenario = scenario
        self.log = []
        self.requests = 0
        self.seconds = 0.0
        """The time from the first message until the last outcome."""
        self.random = seeded("versions", schedule.pick(1_000_000) if schedule else 0)
        self._oracle = Oracle(scenario)
        self._violations = []
        self.reached = self._oracle.reached

    async def run(self):
        scenario = self.scenario
        self.reached.add(f"{scenario.mode} on {scenario.trigger}")

        database = Database(self)
        adapters = Adapters(
            store=lambda _: database, parking=self, hook=self._observe, clock=LoopClock(), random=self.random.random
        )
        app = self._app()
        workers = [Runtime(app, {}, adapters).consumers["changes"] for _ in range(scenario.instances)]
        await (self._read_hub(workers) if scenario.trigger == "hub" else self._read_queue(workers))

        if self._violations:
            raise self._violations[0]
        self._oracle.check_end()
        self._check_flow()

    def _app(self):
        scenario = self.scenario
        app = IdempotentApp(database="shop")
        declare = app.on_event_hub if scenario.trigger == "hub" else app.on_queue
        options = {"container": app.container("orders", partition_key="/tenant"), "partition": "tenant"}
        options |= {"name": "changes", "holding": Holding(longest=_LONGEST)}
        if scenario.trigger == "sessions":
            options["sessions"] = True

        def keep_latest(message: dict) -> State:
            change = Change(**message, type=scenario.types[0])
            return State({"id": change.order, "latest": json.dumps(change)}, message["version"])

        async def append(message: dict, work: UnitOfWork) -> None:
            change = Change(**message, type=work.delivery.subject)
            order = await work.get(change.order) or {"id": change.order, "history": []}
            await asyncio.sleep(scenario.handler_seconds)
            work.upsert(order | {"history": [*order["history"], json.dumps(change)]})

        if scenario.mode == "latest":
            declare("changes", latest_state=True, **options)(keep_latest)
            return app

        versions = Versions("version", entity="order", strict=scenario.mode == "strict")
        for subject in scenario.types:
            declare("changes", subject=subject, versions=versions, **options)(append)
        return app

    async def _read_queue(self, workers):
        scenario = self.scenario
        has_sessions = scenario.trigger == "sessions"
        queue = Queue(limits(slots=scenario.slots, has_sessions=has_sessions), *(worker.consumer for worker in workers))

        for number, change in enumerate(scenario.changes):
            session = "-".join(change.entity) if has_sessions else None
            # Messages with equal times could arrive in any order.
            at = number * (scenario.interval or 1e-4)
            queue.send(at=at, body=change.body, subject=change.type, session_id=session)

        await queue.run(_TIME_LIMIT)
        await queue.stop()

    async def _read_hub(self, workers):
        scenario = self.scenario
        events = [
            event_batches.Sent(
                body=json.dumps(change.body).encode(), message_id=str(number), system={"subject": change.type}
            )
            for number, change in enumerate(scenario.changes)
        ]

        for sent in batched(events, scenario.slots):
            batch = event_batches.batch(*sent, first=int(sent[0].message_id))
            worker = self.random.choice(workers)
            for retries in count():
                with suppress(Exception):
                    await event_hubs.consume(worker, batch, event_batches.context(retries))
                    break
                if now() > _TIME_LIMIT:
                    return
                await asyncio.sleep(min(2**retries, 60))

    async def park(self, _event):
        return True

    async def request(self):
        self.requests += 1
        await asyncio.sleep(self.random.uniform(0.2, 1.8) * _LATENCY)

    def note_write(self, body):
        if "latest" in body:
            change = Change(*json.loads(body["latest"]))
            self._oracle.applied[change.entity].append(change)
        elif "history" in body:
            history = [Change(*json.loads(entry)) for entry in body["history"]]
            self._oracle.applied[history[0].entity] = history

    def _observe(self, event):
        if not (isinstance(event, DeliveryEnded) and event.outcome):
            return

        number = int(event.delivery.message_id)
        self.seconds = now()
        self.log.append((now(), number, str(self.scenario.changes[number]), event.outcome))
        try:
            self._oracle.note_outcome(number, event.outcome)
        except Violation as violation:  # Raised here, it would count as a failure of the invocation.
            self._violations.append(violation)

    def _check_flow(self):
        scenario = self.scenario
        if scenario.mode != "strict" or scenario.oddities - {"resent", "tie"} or scenario.loses_responses:
            return

        each = max(scenario.handler_seconds + 5 * _LATENCY, scenario.interval)
        serial = len(scenario.changes) * each
        if self.seconds > 1.5 * serial + 2:
            raise Violation(
                f"Strict versions in order took {self.seconds:.0f} s. One by one, they take {serial:.0f} s."
            )
        self.reached.add("flow")
