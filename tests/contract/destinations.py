"""Starts local queues, topics and event hubs for the sender tests, and reads messages back as a trigger would."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from azure.eventhub import EventData
from azure.eventhub.aio import EventHubConsumerClient, PartitionContext
from azure.functions.eventhub import EventHubTriggerConverter
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusReceivedMessage
from azure.servicebus.aio import ServiceBusClient
from azure_functions_runtime.bindings.datumdef import Datum

from local.broker import Service
from local.event_hubs import EventHubs as LocalEventHubs
from local.host.listeners import event_hubs_encoding, service_bus_encoding
from local.host.wire import TypedData
from local.host.worker.convert import to_library
from local.service_bus import ServiceBus as LocalServiceBus
from shared.idempotency import Delivery, Destination, DestinationKind, Outgoing
from shared.relay.brokers import Brokers
from shared.relay.namespace import KeyedNamespace
from shared.relay.sender import Sender
from shared.transports.event_batch import arrivals_in
from shared.transports.service_bus import deliveries

RECEIVE_TIMEOUT = 10.0  # seconds to wait for an expected message
WINDOW = "PT10M"  # the duplicate detection window
SUBSCRIPTION = "reader"
LIMIT = 1_000_000  # the largest body, in bytes, that is parsed when a message is read back

QUEUES = {"queue": {"duplicateDetectionHistoryTimeWindow": WINDOW}, "sessions": {"requiresSession": True}}
TOPICS = {"topic": {"duplicateDetectionHistoryTimeWindow": WINDOW, "subscriptions": {SUBSCRIPTION: {}}}}
HUBS = {"hub": {"partitionCount": 4, "messageRetention": "P1D", "consumerGroups": ["$Default"]}}


@dataclass(frozen=True, slots=True)
class Target:
    """A destination under test, with its broker, a sender, and a way to receive from it."""

    broker: Service
    sender: Sender
    elsewhere: Callable[[str], Sender]
    """Creates a sender for another destination name on the same broker."""
    read: Callable[[int], Awaitable[list[Delivery]]]
    """Receives the given number of messages, in arrival order."""
    largest: int
    """The broker's message size limit in bytes."""

    async def send_all(self, messages: Sequence[Outgoing]) -> list[int]:
        """Call the sender until all messages are sent, and return the number of messages in each request."""
        left, requests = list(messages), []
        while left:
            sent = await self.sender.send(left)
            left = [message for message in left if message not in sent]
            requests.append(len(sent))
        return requests


@asynccontextmanager
async def service_bus(kind: DestinationKind) -> AsyncIterator[Target]:
    """Start a local Service Bus broker, and yield one of its queues or topics."""
    name = kind.value
    async with LocalServiceBus.serving({"queues": QUEUES, "topics": TOPICS}) as broker:
        brokers = _brokers(broker)
        sender = brokers.sender(Destination(name, kind))
        async with ServiceBusClient.from_connection_string(broker.connection_string) as client:
            topic = kind is DestinationKind.TOPIC
            receiver = (
                client.get_subscription_receiver(name, SUBSCRIPTION) if topic else client.get_queue_receiver(name)
            )

            async def read(count: int) -> list[Delivery]:
                found: list[Delivery] = []
                async with asyncio.timeout(RECEIVE_TIMEOUT):
                    while len(found) < count:
                        for message in await receiver.receive_messages(count, max_wait_time=RECEIVE_TIMEOUT):
                            await receiver.complete_message(message)
                            found += _delivered(message, name)
                return found

            yield Target(
                broker, sender, lambda other: brokers.sender(Destination(other, kind)), read, largest=256 * 1024
            )
            await sender.close()
            await brokers.close()


@asynccontextmanager
async def event_hub() -> AsyncIterator[Target]:
    """Start a local Event Hubs broker, and yield its hub."""
    async with LocalEventHubs.serving({"eventHubs": HUBS}) as broker:
        brokers = _brokers(broker)
        sender = brokers.sender(Destination("hub", DestinationKind.EVENT_HUB))
        received: asyncio.Queue[tuple[str, EventData]] = asyncio.Queue()

        async def on_event(partition: PartitionContext, event: EventData) -> None:
            received.put_nowait((partition.partition_id, event))

        consumer = EventHubConsumerClient.from_connection_string(
            broker.connection_string, consumer_group="$Default", eventhub_name="hub", retry_backoff_factor=0.05
        )
        reading = asyncio.create_task(consumer.receive(on_event=on_event, starting_position="-1"))

        async def read(count: int) -> list[Delivery]:
            async with asyncio.timeout(RECEIVE_TIMEOUT):
                return [_arrived(*await received.get()) for _ in range(count)]

        yield Target(
            broker,
            sender,
            lambda other: brokers.sender(Destination(other, DestinationKind.EVENT_HUB)),
            read,
            largest=1024 * 1024,
        )
        await sender.close()
        await brokers.close()
        reading.cancel()
        await asyncio.wait([reading])
        await consumer.close()


def _brokers(broker: Service) -> Brokers:
    def namespace() -> KeyedNamespace:
        return KeyedNamespace(broker.connection_string)

    return Brokers(service_bus=namespace, event_hubs=namespace)


def _delivered(message: ServiceBusReceivedMessage, source: str) -> tuple[Delivery, ...]:
    body = service_bus_encoding.body_value(message, "binary")
    metadata = {name: _datum(value) for name, value in service_bus_encoding.trigger_metadata(message).items()}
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
