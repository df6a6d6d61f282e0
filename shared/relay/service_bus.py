"""Queues and topics as destinations, over the Azure SDK."""

from collections.abc import Callable, Sequence

from azure.core.exceptions import AzureError
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient
from azure.servicebus.aio import ServiceBusSender as Link
from azure.servicebus.aio.management import ServiceBusAdministrationClient
from azure.servicebus.exceptions import MessageSizeExceededError, ServiceBusAuthenticationError

from ..idempotency import Destination, DestinationKind, Outgoing, Property
from .administration import administration
from .amqp import failure, together, token_refused, typed
from .connection import Connection
from .namespace import Identity, KeyedNamespace, Namespace

_LARGEST_PROPERTY = 32 * 1024
_LARGEST_PROPERTIES = 64 * 1024
"""Bytes of one application property, and of all (Microsoft Learn, `BrokeredMessage.Properties`). Beyond them the broker
ends the link with an unknown error, which looks as if it would pass."""


class ServiceBus:
    """A namespace, and who we are in it. Its senders have a connection each: the SDK shares none."""

    def __init__(self, namespace: Callable[[], Namespace]) -> None:
        """`namespace` is asked when the first message is to be sent; what it raises is raised there."""
        self._namespace = namespace
        self._client: ServiceBusClient | None = None
        self._identity: Identity | None = None

    def sender(self, destination: Destination) -> "ServiceBusSender":
        """The connection to a queue or topic. Nothing is opened yet."""
        return ServiceBusSender(destination.name, lambda: self._link(destination))

    async def close(self) -> None:
        """Give back what its senders share, once they are closed."""
        client, identity = self._client, self._identity
        self._client = self._identity = None
        if client:
            await client.close()
        if identity:
            await identity.close()

    def client(self) -> ServiceBusClient:
        """The SDK's client, closed with this."""
        self._client = self._client or self._connect(self._namespace())
        return self._client

    def administration(self) -> ServiceBusAdministrationClient:
        """The SDK's client that tells what entities were made with; whoever asks closes it."""
        namespace = self._namespace()
        if isinstance(namespace, KeyedNamespace):
            return administration(namespace)
        self._identity = self._identity or namespace.identity()
        return ServiceBusAdministrationClient(namespace.host, self._identity, retry_total=0)

    def _link(self, destination: Destination) -> Link:
        client = self.client()
        if destination.kind is DestinationKind.TOPIC:
            return client.get_topic_sender(destination.name)
        return client.get_queue_sender(destination.name)

    def _connect(self, namespace: Namespace) -> ServiceBusClient:
        # The SDK's own retries would wait, unseen, inside our deadline; the relay's rounds wait better.
        if isinstance(namespace, KeyedNamespace):
            return ServiceBusClient.from_connection_string(namespace.connection_string, retry_total=0)
        self._identity = self._identity or namespace.identity()
        return ServiceBusClient(namespace.host, self._identity, retry_total=0)


class ServiceBusSender:
    """Sends to one queue or topic. Made by `ServiceBus.sender`."""

    def __init__(self, name: str, connect: Callable[[], Link]) -> None:
        self._connection = Connection(connect, lambda error: _failure(name, error))

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        """As the port says. Messages share a request if session and partition key are the same: entities that are
        partitioned or have sessions take no others."""
        ready = together(messages, _key, message_of)
        return await self._connection.request(lambda link: _send(link, ready))

    async def close(self) -> None:
        """Give the connection back."""
        await self._connection.close()


async def _send(link: Link, ready: Sequence[tuple[Outgoing, ServiceBusMessage]]) -> list[Outgoing]:
    batch = await link.create_message_batch()
    sent: list[Outgoing] = []
    for outgoing, message in ready:
        try:
            batch.add_message(message)
        except MessageSizeExceededError:
            break
        sent.append(outgoing)
    if sent:
        await link.send_messages(batch)
        return sent
    # Premium takes single messages that are a hundred times as large as a batch may be.
    outgoing, message = ready[0]
    await link.send_messages(message)
    return [outgoing]


def _key(message: Outgoing) -> object:
    return message.session_id, message.partition_key or message.session_id


def message_of(outgoing: Outgoing) -> ServiceBusMessage:
    """Raises `ValueError` for what Service Bus does not take."""
    sizes = [len(name.encode()) + _size(value) for name, value in outgoing.properties.items()]
    if max(sizes, default=0) > _LARGEST_PROPERTY or sum(sizes) > _LARGEST_PROPERTIES:
        raise ValueError("Its application properties are larger than 32 KB each, or 64 KB together.")
    return ServiceBusMessage(
        outgoing.body,
        message_id=outgoing.message_id,
        correlation_id=outgoing.correlation_id,
        subject=outgoing.subject,
        content_type=outgoing.content_type,
        application_properties=typed(outgoing.properties),
        session_id=outgoing.session_id,
        partition_key=outgoing.partition_key,
        scheduled_enqueue_time_utc=outgoing.due,
        reply_to=outgoing.reply_to,
        time_to_live=outgoing.time_to_live,
    )


def _size(value: Property) -> int:
    return len(value.encode()) if isinstance(value, str) else len(value) if isinstance(value, bytes) else 8


def _failure(name: str, error: Exception) -> Exception | None:
    condition = _condition(error)
    match error:
        case ServiceBusAuthenticationError() if condition == "client-error":
            return token_refused(name)
        case ServiceBusAuthenticationError():  # nobody looked at the token in time
            return failure(name, None)
        case AzureError() | OSError():  # `TimeoutError` is one
            return failure(name, condition)
        case _:
            return None


def _condition(error: Exception) -> str | None:
    """What the broker said, without the vendor, as the SDK for Event Hubs tells it."""
    said = getattr(getattr(error, "inner_exception", None), "condition", None)
    said = getattr(said, "value", said)  # those of AMQP itself are members of an enumeration
    return said.decode().partition(":")[2] if isinstance(said, bytes) else None
