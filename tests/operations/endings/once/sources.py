"""Plays the producer and the Functions host for each trigger. A message is a dict, and `Cell.message` builds it."""

import asyncio
import json
from contextlib import suppress
from types import MappingProxyType
from uuid import uuid4

import azure.functions as func
from azure.functions.timer import TimerRequest
from azure.servicebus import ServiceBusMessage
from azure.storage.queue import TextBase64DecodePolicy, TextBase64EncodePolicy
from azure.storage.queue.aio import QueueClient

from shared.app.once.resubmitted import with_original_id
from shared.parking.storage_account import API_VERSION
from tests.operations.endings.stage import MINUTE
from tests.support.routes import triggered

from .payments import IN_DOUBT, Crash, content_of

TRIES = 2
LOCKED_AFTER_CRASH = 2 * MINUTE


def function_for(message):
    return message["payee"].partition(".")[0]


def entity_of(function):
    return function.replace("_", "-")


def queues_with(options):
    return MappingProxyType({"queues": {entity_of(function): options for function in IN_DOUBT}})


class Source:
    """A source without a dead-letter queue. It tries a failed message again once the cause is fixed."""

    topology = MappingProxyType({})
    options = MappingProxyType({})
    """What `once` requires with this trigger."""
    is_stream = False
    """Whether a function must catch the rejection of its helper, which would block the later messages."""

    def __init__(self):
        self.stage = None
        self.payees = {}
        """The payee of each message that the host has given up, by its id there."""
        self._failed = []

    def result(self):
        return None

    async def start(self, stage):
        self.stage = stage

    async def send(self, messages):
        for message in messages:
            if not await self.succeeds(function_for(message), self.argument(json.dumps(message).encode())):
                self._failed.append(message)

    async def retry(self):
        failed = self._failed
        self._failed = []
        await self.send(failed)

    async def drain(self):
        """Deliver what a command has sent."""

    async def succeeds(self, function, argument):
        for _ in range(TRIES):
            with suppress(Exception):  # The host catches every exception.
                try:
                    await self.stage.worker.invoke(function, argument)
                except Crash:
                    await self.stage.worker.complete(asyncio.sleep(LOCKED_AFTER_CRASH))
                else:
                    return True
        return False


class Hub(Source):
    is_stream = True

    def trigger(self, app, function):
        retry = app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:10")
        hub = app.event_hub_message_trigger("argument", entity_of(function), "EventHubConnection")
        return lambda protected: retry(hub(protected))

    def argument(self, body):
        return func.EventHubEvent(body=body, sequence_number=uuid4().int >> 96)


class Timer(Source):
    """Each run has one item, which stands for its day or for what it selects."""

    def trigger(self, app, _function):
        retry = app.retry(strategy="fixed_delay", max_retry_count="5", delay_interval="00:01:00")
        timer = app.timer_trigger("argument", "0 0 7 * * *")
        return lambda protected: retry(timer(protected))

    def argument(self, body):
        timer = TimerRequest()
        timer.get_body = lambda: body
        return timer


class Http(Source):
    options = MappingProxyType({"caller": None})

    def trigger(self, app, function):
        return app.route(function, methods=["POST"], trigger_arg_name="argument")

    def argument(self, body):
        return func.HttpRequest("POST", "/api/pay", body=body)

    def result(self):
        return func.HttpResponse(status_code=201)


class StorageQueue(Source):
    def trigger(self, app, function):
        return app.queue_trigger("argument", entity_of(function), "AzureWebJobsStorage")

    async def start(self, stage):
        await super().start(stage)
        self._queues = {function: await self._create(entity_of(function)) for function in IN_DOUBT}
        self._poison = {function: await self._create(f"{entity_of(function)}-poison") for function in IN_DOUBT}

    async def _create(self, name):
        queue = QueueClient.from_connection_string(
            self.stage.hotel.cli.settings["AzureWebJobsStorage"],
            name,
            api_version=API_VERSION,
            message_encode_policy=TextBase64EncodePolicy(),
            message_decode_policy=TextBase64DecodePolicy(),
        )
        await self.stage.exits.enter_async_context(queue)
        await queue.create_queue()
        self.stage.exits.push_async_callback(queue.delete_queue)
        return queue

    async def send(self, messages):
        for message in messages:
            await self._deliver(function_for(message), json.dumps(message))

    async def drain(self):
        for function, queue in self._queues.items():
            async for received in queue.receive_messages(messages_per_page=32, visibility_timeout=3_600):
                await self._deliver(function, received.content)
                await queue.delete_message(received)

    async def _deliver(self, function, text):
        message = func.QueueMessage(id=str(uuid4()), body=text)
        if not await self.succeeds(function, message):
            poisoned = await self._poison[function].send_message(text)
            self.payees[poisoned.id] = content_of(message)["payee"]


class Queue(Source):
    topology = queues_with({"duplicateDetectionHistoryTimeWindow": None})

    def trigger(self, app, function):
        queue = entity_of(function)
        return app.service_bus_queue_trigger("argument", "ServiceBusConnection", queue, data_type="binary")

    async def send(self, messages):
        for function in IN_DOUBT:
            own = [message for message in messages if function_for(message) == function]
            if own:
                async with self._sender(entity_of(function)) as sender:
                    await sender.send_messages([ServiceBusMessage(json.dumps(message)) for message in own])
        await self.drain()

    async def drain(self):
        for function in IN_DOUBT:
            entity = entity_of(function)
            if self._waiting(entity):
                async with self._receiver(entity) as receiver:
                    while count := self._waiting(entity):
                        for received in await receiver.receive_messages(count, 30):
                            await self._deliver(function, receiver, received)

    async def _deliver(self, function, receiver, received):
        message = triggered(received)
        if await self.succeeds(function, message):
            await receiver.complete_message(received)
        else:
            await receiver.dead_letter_message(received, "MaxDeliveryCountExceeded")
            self.payees[with_original_id(message).message_id] = content_of(message)["payee"]

    def _sender(self, entity):
        return self.stage.hotel.services.service_bus().get_queue_sender(entity)

    def _receiver(self, entity):
        return self.stage.hotel.services.service_bus().get_queue_receiver(entity)

    def _waiting(self, entity):
        return self.stage.hotel.counts(entity)[0]


class DetectingQueue(Queue):
    topology = queues_with({"duplicateDetectionHistoryTimeWindow": "PT10M"})


class Subscription(Queue):
    topology = MappingProxyType(
        {"topics": {entity_of(function): {"subscriptions": {"billing": {}}} for function in IN_DOUBT}}
    )

    def trigger(self, app, function):
        topic = entity_of(function)
        return app.service_bus_topic_trigger("argument", "ServiceBusConnection", topic, "billing", data_type="binary")

    def _sender(self, entity):
        return self.stage.hotel.services.service_bus().get_topic_sender(entity)

    def _receiver(self, entity):
        return self.stage.hotel.services.service_bus().get_subscription_receiver(entity, "billing")

    def _waiting(self, entity):
        return self.stage.hotel.bus.statistics()["topics"][entity]["subscriptions"]["billing"]["active"]


SOURCES = {
    "storage-queue": StorageQueue,
    "queue": Queue,
    "detecting-queue": DetectingQueue,
    "subscription": Subscription,
    "hub": Hub,
    "timer": Timer,
    "http": Http,
}
