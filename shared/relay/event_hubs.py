"""Event hubs as destinations, over the Azure SDK."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from azure.core.exceptions import AzureError
from azure.eventhub.aio import EventHubProducerClient
from azure.eventhub.amqp import AmqpAnnotatedMessage
from azure.eventhub.exceptions import AuthenticationError, EventHubError

from ..idempotency import Destination, Outgoing
from .amqp import failure, together, token_refused, typed
from .connection import Connection
from .namespace import Identity, KeyedNamespace, Namespace


class EventHubs:
    """A namespace, and who we are in it. Its senders have a connection each: the SDK shares none."""

    def __init__(self, namespace: Callable[[], Namespace]) -> None:
        """`namespace` is asked when the first event is to be sent; what it raises is raised there."""
        self._namespace = namespace
        self._identity: Identity | None = None

    def sender(self, destination: Destination) -> "EventHubSender":
        """The connection to an event hub. Nothing is opened yet."""
        return EventHubSender(destination.name, lambda: self._producer(destination.name))

    def client(self, hub: str) -> EventHubProducerClient:
        """The SDK's client, which also tells of a hub and its partitions; whoever asks closes it."""
        return self._producer(hub)

    async def spans(self, hub: str) -> Mapping[str, tuple[int, int]]:
        """By partition: the sequence numbers before the first event that is still there, and of the last one that came.
        They are equal where nothing is there. Raises what the SDK raises."""
        async with self._producer(hub) as producer:
            ids = await producer.get_partition_ids()
            told = await asyncio.gather(*map(producer.get_partition_properties, ids))  # half a second each
        return {each["id"]: _span(each) for each in told}

    async def close(self) -> None:
        """Give back what its senders share, once they are closed."""
        identity, self._identity = self._identity, None
        if identity:
            await identity.close()

    def _producer(self, hub: str) -> EventHubProducerClient:
        # The SDK's own retries would wait, unseen, inside our deadline; the relay's rounds wait better. What remains of
        # them: it sends a second time, at once.
        namespace = self._namespace()
        if isinstance(namespace, KeyedNamespace):
            return EventHubProducerClient.from_connection_string(
                namespace.connection_string, eventhub_name=hub, retry_total=0, retry_backoff_factor=0
            )
        self._identity = self._identity or namespace.identity()
        return EventHubProducerClient(namespace.host, hub, self._identity, retry_total=0, retry_backoff_factor=0)


def _span(partition: Mapping[str, Any]) -> tuple[int, int]:
    last = int(partition["last_enqueued_sequence_number"])
    return last if partition["is_empty"] else int(partition["beginning_sequence_number"]) - 1, last


class EventHubSender:
    """Sends to one event hub. Made by `EventHubs.sender`."""

    def __init__(self, name: str, connect: Callable[[], EventHubProducerClient]) -> None:
        self._connection = Connection(connect, lambda error: _failure(name, error))

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        """As the port says. A request goes into one partition: events share it if their partition key is the same."""
        ready = together(messages, lambda message: message.partition_key, _event)
        return await self._connection.request(lambda producer: _send(producer, ready))

    async def close(self) -> None:
        """Give the connection back."""
        await self._connection.close()


async def _send(
    producer: EventHubProducerClient, ready: Sequence[tuple[Outgoing, AmqpAnnotatedMessage]]
) -> list[Outgoing]:
    key = ready[0][0].partition_key
    batch = await producer.create_batch(partition_key=key)
    sent: list[Outgoing] = []
    for outgoing, event in ready:
        try:
            batch.add(event)
        except ValueError:  # the SDK's word for a batch that is full
            break
        sent.append(outgoing)
    if sent:
        await producer.send_batch(batch)
        return sent
    # A batch needs some bytes for itself.
    outgoing, event = ready[0]
    await producer.send_event(event, partition_key=key)
    return [outgoing]


def _event(outgoing: Outgoing) -> AmqpAnnotatedMessage:
    """In AMQP's own terms: the SDK's event has no subject."""
    return AmqpAnnotatedMessage(
        data_body=outgoing.body,
        properties={
            "message_id": outgoing.message_id,
            "correlation_id": outgoing.correlation_id,
            "subject": outgoing.subject,
            "reply_to": outgoing.reply_to,
            "content_type": outgoing.content_type,
        },
        application_properties=typed(outgoing.properties),
        annotations={},  # where the SDK puts the partition key
    )


def _failure(name: str, error: Exception) -> Exception | None:
    match _first(error):
        case AuthenticationError(error="client-error"):
            return token_refused(name)
        case AuthenticationError():  # nobody looked at the token in time
            return failure(name, None)
        case EventHubError() as first:
            return failure(name, first.error)
        case _ if isinstance(error, AzureError | OSError):  # `TimeoutError` is one
            return failure(name, None)
        case _:
            return None


def _first(error: BaseException) -> EventHubError | None:
    """What the hub said. After it the SDK asks for the partitions and sends again, and raises what comes of that."""
    first: EventHubError | None = None
    link: BaseException | None = error
    while link:
        first = link if isinstance(link, EventHubError) else first
        link = link.__context__
    return first
