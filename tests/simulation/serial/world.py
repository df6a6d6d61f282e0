"""One run: each batch is delivered until an invocation returns, and then the oracle judges the history."""

import asyncio
import json
from datetime import timedelta
from functools import partial

from shared.idempotency import (
    Busy,
    Delivery,
    DeliveryEnded,
    Effect,
    InboxMarker,
    Refused,
    RetentionWindow,
    Superseded,
    TransientFailure,
)
from shared.idempotency.markers.placement import EntityAsMarker
from tests.support.consumers import build_consumer
from tests.support.effect_bench import LoopClock, ending

from ..generated.oracle import Violation
from .database import PARTITION, Connection, Database
from .oracle import History, Invocation, check
from .programs import among, run

_DAY = 86_400
_MOST_DELIVERIES = 10
_EXCEPTIONS = {"Refused": Refused, "Stale": Superseded}


class World:
    """The consumers of an instance share a connection, and the invocations of a consumer can take turns."""

    def __init__(self, scenario, choices):
        self.scenario, self.choices = scenario, choices
        self.history, self.log, self.reached = History(), [], set()
        self.database = Database(self.history)
        self._faults_left = among(choices, (0, 2, 5))
        self._tasks, self._running, self._outcomes = [], [], {}

    async def run(self):
        """Raises `Violation`, or `TimeoutError` if an invocation never ends."""
        batches = self.scenario.batches
        connections = {batch.instance: Connection(self, f"instance {batch.instance}") for batch in batches}
        consumers = {
            (batch.instance, batch.consumer): self._consumer(batch.consumer, connections[batch.instance])
            for batch in batches
        }
        await self.database.populate()
        deliveries = [self.start(self._deliver(consumers[each.instance, each.consumer], each)) for each in batches]
        try:
            async with asyncio.timeout(_DAY):
                await asyncio.gather(*deliveries)
            await asyncio.sleep(1)  # a cancelled invocation's commit may still be on its way
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)
        await check(self.scenario, self.history)

    def start(self, coroutine):
        task = asyncio.create_task(coroutine)
        self._tasks.append(task)
        return task

    def note(self, *words):
        self.log.append((asyncio.get_running_loop().time(), *words))

    def pick_fault(self, faults):
        """Usually None, and always once the run has had its faults."""
        if not self._faults_left:
            return None
        options = (None, *faults)
        fault = options[self.choices.pick(len(options), faults=len(faults))]
        if fault:
            self._faults_left -= 1
            self.reached.add(fault)
        return fault

    def cancel_an_invocation(self, after):
        if self._running:
            asyncio.get_running_loop().call_later(after, among(self.choices, self._running).cancel)

    async def _deliver(self, consumer, batch):
        await asyncio.sleep(batch.arrives_at)
        for attempt in range(1, _MOST_DELIVERIES + 1):
            invocation = await self._invoke(consumer, batch, 1 if consumer.stream else attempt)
            if invocation.cancelled() or isinstance(invocation.exception(), TransientFailure):
                await asyncio.sleep(among(self.choices, (0.001, 0.1)))
            elif not any(isinstance(outcome, Busy) for outcome in invocation.result()):
                return
        raise Violation(f"no invocation of {list(batch.programs)} returns")

    async def _invoke(self, consumer, batch, attempt):
        deliveries = [Delivery(source="in", message_id=id, body=b"{}", attempt=attempt) for id in batch.programs]
        first_state = len(self.history.commits)
        invocation = self.start(consumer.consume_all(deliveries))
        self._running.append(invocation)
        await asyncio.wait({invocation})
        self._running.remove(invocation)
        outcomes = {id: self._outcomes.pop(id) for id in batch.programs if id in self._outcomes}
        self.history.invocations.append(Invocation(first_state, len(self.history.commits), outcomes))
        return invocation

    def _consumer(self, name, connection):
        retention = RetentionWindow(_DAY)
        in_entity = EntityAsMarker(lambda delivery: delivery.message_id, retention)
        return build_consumer(
            name=name,
            parse=lambda delivery: delivery.message_id,
            partition=lambda _: PARTITION,
            handler=self._handle,
            store=connection,
            placement=in_entity if name == "entity" else InboxMarker(retention),
            entity_markers=any(batch.consumer == "entity" for batch in self.scenario.batches),
            effects=[Effect(name="call", keys_honoured_for=timedelta(days=1))] if name == "payer" else [],
            stream=name == "hub",
            clock=LoopClock(),
            hook=self._observe,
            random=partial(among, self.choices, (0.1, 0.5, 0.9)),
        )

    async def _handle(self, message, work):
        self.note(message, "starts")
        end, seen = await run(message, self.scenario.programs[message], work, pause=asyncio.sleep)
        self.note(message, "decides on", end, "after seeing", str(seen))
        if end in _EXCEPTIONS:
            raise _EXCEPTIONS[end](json.dumps(seen))
        return seen

    def _observe(self, event):
        """Unlike the return value, the hook also has the outcomes of an invocation that is cancelled."""
        if not isinstance(event, DeliveryEnded) or isinstance(event.outcome, Busy | None):
            return
        message, end = event.delivery.message_id, ending(event.outcome)
        seen = json.loads(event.outcome.description) if end in _EXCEPTIONS else getattr(event.outcome, "result", None)
        self._outcomes[message] = end, seen
        self.reached.add(end)
        self.reached.add(f"{event.consumer} {end}")
        self.note(message, "ends as", end)
