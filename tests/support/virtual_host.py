"""Plays the Functions host and the senders for an app's only consumer, in memory and in virtual time.

Unlike `Harness`, it delivers a message again until the real transport and retry policy have finished with it.
"""

import asyncio
import json
from contextlib import suppress
from dataclasses import dataclass, replace
from math import inf
from types import SimpleNamespace

import azure.functions as func
from azure.functions.servicebus import ServiceBusMessage

from shared.app import Adapters, Runtime
from shared.idempotency import DeliveryEnded, Rejected
from shared.stores.memory import MemoryStore
from shared.testing.fakes.threads import OneThreadAtATime
from shared.testing.verifier.choices import seeded
from shared.timers.due import catch_up
from shared.transports import event_hubs, http, service_bus, webhooks
from tests.support import event_batches
from tests.support.effect_bench import LoopClock

MAX_DELIVERIES = 100
SENDER_PAUSE = 120
SENDER_TRIES = 11
"""With `SENDER_PAUSE`, an HTTP sender or a timer that catches up keeps trying for twenty minutes."""


def now():
    return asyncio.get_running_loop().time()


@dataclass(frozen=True)
class SetAside:
    reason: str
    at: float


class VirtualHost:
    """A message is a dict with its number `n`. A list of them is sent as one batch of CloudEvents."""

    def __init__(self, app, *, store=None, telemetry=None, environment=None):
        self.store = store or MemoryStore("order", clock=LoopClock())
        self.set_aside = {}
        """The parked and dead-lettered messages, by number."""
        self.rejections = []
        """The reported rejections, also of events that were applied later. With `telemetry`, it stays empty."""
        self._app = app
        self._environment = environment or {}
        self._adapters = Adapters(
            store=lambda _: self.store,
            parking=self,
            telemetry=telemetry,
            hook=None if telemetry else self._note_rejection,
            clock=LoopClock(),
            random=seeded("host").random,
            customize=_in_virtual_host,
        )
        self.restart()

    def restart(self):
        """Give later invocations to a new worker."""
        self.runtime = Runtime(self._app, self._environment, self._adapters)
        [self._declared] = self.runtime.consumers.values()

    def _note_rejection(self, event):
        if isinstance(event, DeliveryEnded) and isinstance(event.outcome, Rejected):
            self.rejections.append(event.outcome)

    async def park(self, event):
        n = int(event.delivery.message_id)
        is_new = n not in self.set_aside
        self.set_aside.setdefault(n, SetAside(event.reason, now()))
        return is_new

    async def read_batch(self, events, *, within=6 * 3600):
        """Retry a hub's batch until it returns. Return the seconds that it took, or infinity."""
        sent = [event_batches.Sent(body=_body(event), message_id=str(event["n"])) for event in events]
        return await self.read_decoded(event_batches.batch(*sent, first=events[0]["n"]), within=within)

    async def read_decoded(self, batch, *, within):
        """Like `read_batch`, for the events of `event_batches.batch`."""
        began = now()
        retries = 0

        while now() - began < within:
            worker = self._declared
            with suppress(Exception):
                await self._invoke(event_hubs.consume, batch, event_batches.context(retries))
                return now() - began
            await asyncio.sleep(min(2**retries, 60))
            retries = retries + 1 if worker is self._declared else 0
        return inf

    async def deliver(self, message, session=None):
        """Deliver a Service Bus message until it is completed or dead-lettered."""
        numbers = numbers_in(message)
        reason = await self.settle(
            body=_body(message), content_type=_content_type(message), message_id=str(numbers[0]), session_id=session
        )
        if reason:
            self.set_aside |= dict.fromkeys(numbers, SetAside(reason, now()))

    async def settle(self, **fields):
        """Like `deliver`, for the arguments of a `ServiceBusMessage`. Return its dead-letter reason, if any."""
        defaults = {"enqueued_time_utc": LoopClock().now(), "application_properties": {}, "user_properties": {}}
        settlement = _Settlement()

        for count in range(1, MAX_DELIVERIES + 1):
            received = ServiceBusMessage(**defaults | fields, delivery_count=count)
            with suppress(Exception):
                await self._invoke(service_bus.consume, received, settlement)
            if settlement.is_completed or settlement.reason:
                return settlement.reason
        return "MaxDeliveryCountExceeded"

    async def _invoke(self, consume, *arguments):
        await consume(self._declared, *arguments)

    async def post(self, message):
        """Repeat a request until it succeeds or its sender gives up. Return the last status."""
        headers = {"idempotency-key": str(numbers_in(message)[0]), "content-type": _content_type(message)}
        request = func.HttpRequest("POST", "/api/steps", headers=headers, body=_body(message))
        consume = http.consume if isinstance(self._declared, http.HttpConsumer) else webhooks.consume

        for _ in range(SENDER_TRIES):
            response = await consume(self._declared, request)
            if response.status_code < 500 and "Retry-After" not in response.headers:
                break
            await asyncio.sleep(SENDER_PAUSE)
        return response.status_code

    async def fire(self, due):
        """Wait until a time is due, and run the timer once. Return whether its invocation succeeded."""
        await asyncio.sleep((due - self._declared.consumer.clock.now()).total_seconds())
        run = SimpleNamespace(past_due=False, schedule_status={"Next": due.isoformat()})
        with suppress(Exception):
            await self.runtime.run_timer(self._declared.consumer.name, run)
            return True
        return False

    async def catch_up(self):
        """Run a timer with `due=` on its schedule. Return whether one of the runs succeeded."""
        for _ in range(SENDER_TRIES):
            with suppress(Exception):
                await catch_up(self._declared)
                return True
            await asyncio.sleep(SENDER_PAUSE)
        return False


class _Settlement:
    is_completed = False
    reason = None

    async def complete(self, _token):
        self.is_completed = True

    async def dead_letter(self, _token, reason, _description):
        self.reason = reason

    async def abandon(self, _token): ...

    async def renew_session(self, _session): ...


def numbers_in(message):
    return [event["n"] for event in message] if isinstance(message, list) else [message["n"]]


def _in_virtual_host(_declaration, consumer):
    if threads := getattr(consumer, "threads", None):
        OneThreadAtATime(asyncio.get_running_loop()).add(threads)

    line = getattr(consumer, "sessions", None)
    return replace(consumer, sessions=replace(line, max_deliveries=MAX_DELIVERIES)) if line else consumer


def _content_type(message):
    return "application/cloudevents-batch+json" if isinstance(message, list) else "application/json"


def _body(message):
    if isinstance(message, list):
        envelope = {"specversion": "1.0", "source": "shop", "type": "step"}
        message = [envelope | {"id": str(event["n"]), "data": event} for event in message]
    return json.dumps(message).encode()
