"""A Functions host that sends a scenario's messages, and whose worker can crash."""

import asyncio
import json
from dataclasses import replace

from shared.idempotency import DeliveryEnded, Rejected
from shared.stores.memory import MemoryStore
from tests.support import event_batches
from tests.support.effect_bench import LoopClock
from tests.support.virtual_host import VirtualHost

from .app import SERVICE, TIMEOUT

_START_SECONDS = 10
_SERVICE_SECONDS = 0.01


class _Connection(MemoryStore):
    """One worker's access to the documents. Once it is cut, the worker's clean-up can no longer write anything."""

    def __init__(self, documents, crash):
        super().__init__("tenant", clock=LoopClock())
        self.is_cut = False
        self._documents_of_all = documents
        self._crash = crash

    async def read(self, partition, id, **options):
        if partition == SERVICE:
            await asyncio.sleep(2 * TIMEOUT if id == "hang" else _SERVICE_SECONDS)
            if id == "crash" and not self.is_cut:
                self._crash()
        return await self._connected().read(partition, id, **options)

    async def read_many(self, *arguments, **options):
        return await self._connected().read_many(*arguments, **options)

    async def read_across(self, places):
        return await self._connected().read_across(places)

    async def commit(self, partition, operations):
        return await self._connected().commit(partition, operations)

    def _connected(self):
        if self.is_cut:
            raise asyncio.CancelledError
        return self._documents_of_all


class Host(VirtualHost):
    """Names each message in `set_aside` and `rejections` as the scenario does. `set_aside` has its first reason."""

    def __init__(self, app, scenario):
        self.documents = MemoryStore("tenant", clock=LoopClock())
        self.crashes = 0
        self._trigger = scenario.trigger
        self._counts_lost_delivery = not (scenario.trigger == "sessions" and scenario.crash_ends_host)
        self._position = 0
        self._invocations = []
        self._is_up = asyncio.Event()
        super().__init__(app)

    def restart(self):
        self.store = connection = _Connection(self.documents, self._crash)
        self._adapters = replace(self._adapters, store=lambda _: connection)
        super().restart()

        # The generated Azure functions do this, and `Runtime` does not.
        self._declared = replace(self._declared, consumer=replace(self._declared.consumer, counts_crashes=True))
        self._is_up.set()

    def _crash(self):
        self.crashes += 1
        self.store.is_cut = True
        self._is_up.clear()
        for invocation in self._invocations:
            invocation.cancel()
        asyncio.get_running_loop().call_later(_START_SECONDS, self.restart)

    async def _invoke(self, consume, *arguments):
        await self._is_up.wait()
        invocation = asyncio.create_task(consume(self._declared, *arguments))
        self._invocations.append(invocation)
        try:
            await invocation
        except asyncio.CancelledError:
            if asyncio.current_task().cancelling():
                raise
            await self._is_up.wait()
            if self._counts_lost_delivery:
                raise ConnectionError("The worker has ended.") from None
            await self._invoke(consume, *arguments)

    def _note_rejection(self, event):
        if isinstance(event, DeliveryEnded) and isinstance(event.outcome, Rejected):
            self.rejections.append(_name_of(event.delivery))

    async def park(self, event):
        self.set_aside.setdefault(_name_of(event.delivery), event.reason)
        return True

    async def send(self, batch):
        """Send messages at one moment, and return when the checkpoint has passed them or all have been settled."""
        sent_at = LoopClock().now()
        if self._trigger == "hub":
            events = event_batches.batch(*(_event(message, sent_at) for message in batch), first=self._position)
            self._position += len(batch)
            await self.read_decoded(events, within=float("inf"))
            return

        lines = {}
        for position, message in enumerate(batch):
            lines.setdefault(message.entity if self._trigger == "sessions" else position, []).append(message)
        await asyncio.gather(*(self._deliver_in_order(line, sent_at) for line in lines.values()))

    async def _deliver_in_order(self, messages, sent_at):
        for message in messages:
            reason = await self.settle(
                body=_body(message),
                # A message on Service Bus always has an id. If `identity=` makes it irrelevant, it is the change's.
                message_id=_id(message) or f"change-{message.change}",
                session_id=":".join(message.entity) if self._trigger == "sessions" else None,
                application_properties=_properties(message),
                enqueued_time_utc=sent_at,
            )
            if reason:
                self.set_aside.setdefault(message.name, reason)


def _event(message, sent_at):
    return event_batches.Sent(
        body=_body(message),
        message_id=_id(message),
        key=message.entity[0],
        properties=_properties(message),
        enqueued_at=sent_at.replace(tzinfo=None).isoformat(),
    )


def _id(message):
    return None if message.handler.has_identity else (message.reuses_id_of or message).name


def _body(message):
    tenant, order = message.entity
    return json.dumps({"tenant": tenant, "order": order, "change": message.change, "version": message.version}).encode()


def _properties(message):
    return {"type": message.handler.type, "currency": "EUR"}


def _name_of(delivery):
    return f"{delivery.properties['type']}{json.loads(delivery.body)['change']}"
