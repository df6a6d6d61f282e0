"""Declares a function with each kind of trigger, and delivers a message to it as the Functions host would."""

import asyncio
import json
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock

import azure.functions as func
from azure.functions.meta import Datum
from azure.functions.queue import QueueMessage
from azure.functions.servicebus import ServiceBusMessage
from azure.functions.timer import TimerRequest

from shared.idempotency import Delivery, Occurrence

from .recording import START

_SERVICE_BUS_DELIVERIES = 10
_STORAGE_QUEUE_DELIVERIES = 5
_LOCK_SECONDS = 60


@dataclass
class Function:
    """A function under test. Its consumer, its container and its source all have its name."""

    app: object
    name: str
    work: object
    """The coroutine function that the handler awaits."""
    identity: object
    recording: object
    invoke: object = None
    """What the worker calls. It is set when the app has been loaded."""

    def __post_init__(self):
        self.container = self.app.container(self.name, partition_key="/partition")

    def consume(self, decorator, *source, **options):
        @decorator(*source, name=self.name, function_name=self.name, container=self.container, timeout=60, **options)
        async def handler(message: Delivery, work) -> None:
            await work.get("total")
            await self.work()

    def consume_messages(self, decorator, *source, **options):
        self.consume(decorator, *source, partition=lambda _: "only", identity=self.identity, **options)

    def once(self):
        in_doubt = "stop_on_error" if self.name.endswith("in_doubt") else "repeat"

        @self.app.once(
            self.name,
            identity=self.identity,
            container=self.container,
            fingerprint="content",
            caller=None,
            in_doubt=in_doubt,
        )
        async def protected(message):
            return await self.work()

        return protected

    def register(self, function, *decorators):
        for decorator in (*decorators, self.app.function_name(self.name)):
            function = decorator(function)


async def _succeeds(invocation):
    with suppress(Exception):
        await invocation
        return True
    await asyncio.sleep(1)
    return False


def _service_bus_message(delivery_count, session_id=None):
    return ServiceBusMessage(
        body=b"{}",
        message_id="m1",
        session_id=session_id,
        delivery_count=delivery_count,
        sequence_number=1,
        enqueued_time_utc=START,
        application_properties={},
        user_properties={},
    )


def _event():
    metadata = {
        "PartitionContext": {"PartitionId": "0"},
        "SystemPropertiesArray": [{"SequenceNumber": 1}],
        "PropertiesArray": [{}],
    }
    return func.EventHubEvent(
        body=b"{}",
        trigger_metadata={name: Datum(json.dumps(value), "json") for name, value in metadata.items()},
        enqueued_time=START,
        sequence_number=1,
    )


async def _from_service_bus(function, session_id=None):
    for delivery_count in range(1, _SERVICE_BUS_DELIVERIES + 1):
        settlement = AsyncMock()
        has_returned = await _succeeds(function.invoke(_service_bus_message(delivery_count, session_id), settlement))
        if settlement.complete.called or settlement.dead_letter.called:
            return
        if has_returned and not settlement.abandon.called:
            await asyncio.sleep(_LOCK_SECONDS)


async def _retrying(invocation, tries=None):
    """Call `invocation` with the number of each try, a minute apart, until it succeeds."""
    for number in range(1, tries + 1) if tries else count(1):
        if await _succeeds(invocation(number)):
            return
        await asyncio.sleep(60)


async def _request(function):
    request = func.HttpRequest("POST", "https://app.invalid/api/work", headers={"Idempotency-Key": "k1"}, body=b"{}")
    status = 500
    with suppress(Exception):
        response = await function.invoke(request)
        status = response.status_code if response else 204
    function.recording.respond(function.name, status)


def queue(function):
    function.consume_messages(function.app.on_queue, function.name)
    return lambda: _from_service_bus(function)


def subscription(function):
    function.consume_messages(function.app.on_subscription, function.name, "all")
    return lambda: _from_service_bus(function)


def session(function):
    function.consume_messages(function.app.on_queue, function.name, sessions=True)
    return lambda: _from_service_bus(function, "only")


def hub(function):
    def invocation(number):
        context = SimpleNamespace(retry_context=SimpleNamespace(retry_count=number - 1, max_retry_count=-1))
        return function.invoke([_event()], context)

    function.consume_messages(function.app.on_event_hub, function.name)
    return lambda: _retrying(invocation)


def timer(function):
    function.consume(function.app.on_timer, "0 0 0 * * *")
    return lambda: _succeeds(function.invoke(TimerRequest(schedule_status={"Next": START.isoformat()})))


def timer_due(function):
    """Its `due=` does the work, and it runs every minute unless it is daily."""

    async def due(_now):
        await function.work()
        yield Occurrence(function.name, START)

    function.consume(function.app.on_timer, "0 * * * * *", due=due)
    return lambda: _retrying(lambda _: function.invoke(TimerRequest()), 1 if "daily" in function.name else None)


def timer_steps(function):
    """Its 1,200 steps take two minutes. Unless it is daily, a second run follows at once."""
    finished = []

    async def due(_now):
        for step in range(len(finished), 1200):
            await asyncio.sleep(0.1)
            yield Occurrence(function.name, START, str(step))
            finished.append(step)

    async def fire():
        for _ in range(1 if "daily" in function.name else 2):
            await function.invoke(TimerRequest())

    function.consume(function.app.on_timer, "0 * * * * *", due=due)
    return fire


def webhook(function):
    is_signed = not function.name.endswith("wrong_signature")
    function.consume_messages(function.app.on_webhook, function.name, verify=lambda _: is_signed)
    return lambda: _request(function)


def http(function):
    function.consume_messages(function.app.on_http, function.name)
    return lambda: _request(function)


def once_storage_queue(function):
    def invocation(number):
        return function.invoke(QueueMessage(id="m1", body=b"{}", dequeue_count=number))

    function.register(function.once(), function.app.queue_trigger("message", "queue", "Storage"))
    return lambda: _retrying(invocation, _STORAGE_QUEUE_DELIVERIES)


def once_service_bus(function):
    function.register(function.once(), function.app.service_bus_queue_trigger("message", "Bus", "queue"))
    return lambda: _retrying(lambda number: function.invoke(_service_bus_message(number)), _SERVICE_BUS_DELIVERIES)


def once_hub(function):
    retry = function.app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:01:00")
    function.register(function.once(), retry, function.app.event_hub_message_trigger("message", "hub", "Hubs"))
    return lambda: _retrying(lambda _: function.invoke(_event()))


def once_timer(function):
    retry = function.app.retry(strategy="fixed_delay", max_retry_count="5", delay_interval="00:01:00")
    function.register(function.once(), retry, function.app.timer_trigger("message", "0 0 0 * * *"))
    return lambda: _retrying(lambda _: function.invoke(TimerRequest()), 6)


def once_route(function):
    function.register(function.once(), function.app.route(function.name, trigger_arg_name="message"))
    return lambda: _request(function)


def once_helper(function):
    """The batch is delivered once, so the alert must not depend on a retry."""
    helper = function.once()

    async def read(events):
        await helper(events[0])

    retry = function.app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:01:00")
    trigger = function.app.event_hub_message_trigger("events", "hub", "Hubs", cardinality="many", data_type="binary")
    function.register(read, retry, trigger)
    return lambda: _succeeds(function.invoke([_event()]))
