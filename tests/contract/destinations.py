"""Opens the queues, topics and event hubs of the sender tests, and reads messages back as a trigger would."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any, Self
from unittest.mock import patch
from uuid import uuid4

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, PartitionContext
from azure.functions.eventhub import EventHubTriggerConverter
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusReceivedMessage, ServiceBusReceiveMode
from azure.servicebus.aio import ServiceBusClient, ServiceBusReceiver
from azure_functions_runtime.bindings.datumdef import Datum

from local.amqp.errors import AmqpError, Condition
from local.broker import Service
from local.event_hubs import EventHubs as LocalEventHubs
from local.host.body_members import with_body_members
from local.host.listeners import event_hubs_encoding, service_bus_encoding
from local.host.listeners.sdk_messages import keep_encoded
from local.host.wire import TypedData
from local.host.worker.convert import to_library
from local.service_bus import ServiceBus as LocalServiceBus
from local.service_bus import encoding
from shared.idempotency import Delivery, Destination, DestinationKind, Outgoing
from shared.relay.brokers import Brokers
from shared.relay.namespace import KeyedNamespace, Namespace
from shared.relay.sender import Sender
from shared.transports.event_batch import arrivals_in
from shared.transports.service_bus import deliveries
from tests.support.outgoing import outgoing

from .azure_services import PREFIX, AzureServices, Place
from .closing import closing

RECEIVE_TIMEOUT = 30.0  # seconds to wait for an expected message
LONGEST_SCHEDULE = 5  # seconds for which a test may schedule a message in Azure
WINDOW = "PT10M"  # the duplicate detection window
SUBSCRIPTION = "reader"
LIMIT = 1_000_000  # the largest body, in bytes, that is parsed when a message is read back
TAKE = ServiceBusReceiveMode.RECEIVE_AND_DELETE  # an interrupted test leaves no locked messages

TOPOLOGY = {
    "queues": {
        f"{PREFIX}-queue": {"duplicateDetectionHistoryTimeWindow": WINDOW},
        f"{PREFIX}-sessions": {"requiresSession": True},
    },
    "topics": {f"{PREFIX}-topic": {"duplicateDetectionHistoryTimeWindow": WINDOW, "subscriptions": {SUBSCRIPTION: {}}}},
    "eventHubs": {f"{PREFIX}-hub": {"partitionCount": 4, "messageRetention": "P1D", "consumerGroups": ["$Default"]}},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A destination under test, with its broker, a sender, and a way to receive from it."""

    broker: Service | None
    """The local broker, or None for a namespace in Azure."""
    name: str
    sender: Sender
    elsewhere: Callable[[str], Sender]
    """Creates a sender for another destination of the tests, such as `sessions`, on the same broker."""
    receive: Callable[[], Awaitable[Sequence[Delivery]]]
    """Waits for the next messages."""
    largest: int
    """The broker's message size limit in bytes."""
    receiver: Callable[[str], ServiceBusReceiver] | None = None
    """Creates a receiver for another queue of the tests."""
    id_prefix: str = ""

    def for_one_test(self) -> Self:
        """In Azure, give the test message ids of its own, because the entities remember earlier runs."""
        return self if self.broker else replace(self, id_prefix=f"{uuid4().hex}-")

    def outgoing(self, message_id: str = "1", body: bytes = b"{}", **changes: Any) -> Outgoing:
        return outgoing(self.id_prefix + message_id, body, **changes)

    async def read(self, count: int) -> list[Delivery]:
        """Receive this many messages of the test, in arrival order, and remove the prefix from their ids."""
        found: list[Delivery] = []
        try:
            async with asyncio.timeout(RECEIVE_TIMEOUT):
                while len(found) < count:
                    found += [each for each in await self.receive() if each.message_id.startswith(self.id_prefix)]
        except TimeoutError:
            raise AssertionError(f"{len(found)} of {count} messages arrived in {RECEIVE_TIMEOUT:g} s") from None
        return [replace(each, message_id=each.message_id.removeprefix(self.id_prefix)) for each in found]

    async def send_all(self, messages: Sequence[Outgoing]) -> list[int]:
        """Call the sender until all messages are sent, and return the number of messages in each request."""
        left, requests = list(messages), []
        while left:
            sent = await self.sender.send(left)
            left = [message for message in left if message not in sent]
            requests.append(len(sent))
        return requests


@asynccontextmanager
async def service_bus(kind: DestinationKind, azure: AzureServices | None) -> AsyncIterator[Target]:
    """Yield a queue or topic in Azure, or on a new local broker."""
    keep_encoded()
    async with AsyncExitStack() as exits:
        exits.enter_context(_refusing_binary_properties())
        broker = None if azure else await exits.enter_async_context(LocalServiceBus.serving(TOPOLOGY))
        place = azure.service_bus if azure else Place(KeyedNamespace(broker.connection_string), PREFIX)
        name, topic = f"{place.name}-{kind.value}", kind is DestinationKind.TOPIC
        brokers = await exits.enter_async_context(closing(brokers_of(place.connection)))
        # The senders' client has no retries. The reader needs them, because a test drops its connection.
        if isinstance(place.connection, KeyedNamespace):
            client = ServiceBusClient.from_connection_string(place.connection.connection_string)
        else:
            identity = await exits.enter_async_context(place.connection.identity())
            client = ServiceBusClient(place.connection.host, identity)
        await exits.enter_async_context(client)
        async with client.get_topic_sender(name) if topic else client.get_queue_sender(name) as link:
            largest = (await link.create_message_batch()).max_size_in_bytes
        receiver = (
            client.get_subscription_receiver(name, SUBSCRIPTION, receive_mode=TAKE)
            if topic
            else client.get_queue_receiver(name, receive_mode=TAKE)
        )

        async def receive() -> list[Delivery]:
            # If a message has arrived before this call, the SDK would wait the whole time for a second one.
            messages = await receiver.receive_messages(1, max_wait_time=RECEIVE_TIMEOUT)
            return [delivery for message in messages for delivery in _delivered(message, name)]

        yield Target(
            broker=broker,
            name=name,
            sender=await exits.enter_async_context(closing(brokers.sender(Destination(name, kind)))),
            elsewhere=lambda other: brokers.sender(Destination(f"{place.name}-{other}", kind)),
            receive=receive,
            largest=largest,
            receiver=lambda other: client.get_queue_receiver(f"{place.name}-{other}", receive_mode=TAKE),
        )


@asynccontextmanager
async def event_hub(azure: AzureServices | None) -> AsyncIterator[Target]:
    """Yield a hub in Azure, or on a new local broker."""
    keep_encoded()
    async with AsyncExitStack() as exits:
        broker = None if azure else await exits.enter_async_context(LocalEventHubs.serving(TOPOLOGY))
        place = azure.event_hubs if azure else Place(KeyedNamespace(broker.connection_string), PREFIX)
        name, kind = f"{place.name}-hub", DestinationKind.EVENT_HUB
        brokers = await exits.enter_async_context(closing(brokers_of(place.connection)))
        async with brokers.event_hubs().client(name) as producer:
            largest = (await producer.create_batch()).max_size_in_bytes
        received: asyncio.Queue[tuple[str, EventData]] = asyncio.Queue()

        async def on_event(partition: PartitionContext, event: EventData) -> None:
            received.put_nowait((partition.partition_id, event))

        async def receive() -> list[Delivery]:
            return [_arrived(*await received.get())]

        if isinstance(place.connection, KeyedNamespace):
            consumer = EventHubConsumerClient.from_connection_string(
                place.connection.connection_string, "$Default", eventhub_name=name, retry_backoff_factor=0.05
            )
        else:
            identity = await exits.enter_async_context(place.connection.identity())
            consumer = EventHubConsumerClient(place.connection.host, name, "$Default", identity)
        await exits.enter_async_context(consumer)
        reading = asyncio.create_task(consumer.receive(on_event=on_event, starting_position="-1"))
        exits.push_async_callback(asyncio.wait, [reading])
        exits.callback(reading.cancel)
        yield Target(
            broker=broker,
            name=name,
            sender=await exits.enter_async_context(closing(brokers.sender(Destination(name, kind)))),
            elsewhere=lambda other: brokers.sender(Destination(f"{place.name}-{other}", kind)),
            receive=receive,
            largest=largest,
        )


def _refusing_binary_properties() -> AbstractContextManager[object]:
    """Make the stand-in as strict as Service Bus. The one that users run accepts such a property."""
    read_message = encoding.read_message

    def read_strictly(encoded: bytes) -> object:
        submission = read_message(encoded)
        if any(isinstance(value, bytes) for value in submission.content.application_properties_map().values()):
            raise AmqpError(Condition.MESSAGE_SIZE_EXCEEDED, "An application property is binary.")
        return submission

    return patch.object(encoding, "read_message", read_strictly)


def brokers_of(namespace: Namespace) -> Brokers:
    return Brokers(service_bus=lambda: namespace, event_hubs=lambda: namespace)


def _delivered(message: ServiceBusReceivedMessage, source: str) -> tuple[Delivery, ...]:
    body = service_bus_encoding.body_value(message, "binary")
    fields = with_body_members(body, service_bus_encoding.trigger_metadata(message))
    metadata = {name: _datum(value) for name, value in fields.items()}
    return deliveries(ServiceBusMessageInConverter.decode(_datum(body), trigger_metadata=metadata), source, LIMIT)


def _arrived(partition: str, event: EventData) -> Delivery:
    body = event_hubs_encoding.body_value([event], many=True, data_type="binary")
    metadata = event_hubs_encoding.trigger_metadata([event], {"PartitionId": partition}, many=True)
    events = EventHubTriggerConverter.decode(
        _datum(body), trigger_metadata={name: _datum(value) for name, value in metadata.items()}
    )
    [arrival] = arrivals_in(events, hub="hub", attempt=1, keyless=False, max_body_bytes=LIMIT)
    return arrival.delivery


def _datum(value: TypedData) -> Datum:
    return Datum.from_typed_data(to_library(value))
