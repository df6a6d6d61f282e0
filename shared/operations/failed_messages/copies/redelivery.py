"""Delivers a failed message to its consumer again: through the broker or, for a webhook, in this process."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Protocol, cast

from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusSender
from azure.servicebus.exceptions import MessageSizeExceededError, ServiceBusError
from azure.storage.queue.aio import QueueClient

from ....app import Declared, Service
from ....idempotency import Busy, Delivery, Outgoing, Rejected, SendRefusal, TransientFailure
from ....relay.amqp import typed
from ....relay.sender import SendingRefused
from ....relay.service_bus import condition_of, message_of
from ....transports.event_hubs import StreamConsumer
from ....transports.resubmission import sent_again
from ....transports.service_bus import QueueConsumer, SubscriptionConsumer
from ...environment.services import Services
from ...environment.sources import Kind, Source
from ...environment.storage_queues import queue_client, stored_text
from ...errors import InvalidRequest
from ..identification import as_broker_message, deliveries_of
from ..model import OpenMessage
from ..sources.encoded_messages import verbatim
from .prediction import RETRY_BUDGET, raised

_NEVER_EXPIRES = -1
_MAX_PARTITION_KEY = 128
_ALWAYS_FITS = 256 * 1024
"""Every tier of Event Hubs accepts an event of this many bytes."""
_WITH_PROPERTIES = "including its properties and the original's system properties"


@dataclass(frozen=True, slots=True)
class Copy:
    """A failed message to resubmit. `delivery` is the content to send, including any edits."""

    original: OpenMessage
    delivery: Delivery
    outgoing: Delivery | None = None
    """What the queue of a `once` function gets, which can have another id than the function sees."""

    @property
    def name(self) -> str:
        return self.original.failed.name

    @property
    def has_grown(self) -> bool:
        return len(self.delivery.body) > len(self.original.delivery.body)


class Redelivery(Protocol):
    """Delivers copies of failed messages to one consumer."""

    async def check(self, copy: Copy) -> None:
        """Raises `ValueError` for a message that the broker would refuse. Sends nothing."""
        ...

    async def deliver(self, copies: Sequence[Copy]) -> Mapping[str, str]:
        """Deliver the copies in order. For each copy known to have failed, map its message's name to the reason."""
        ...

    async def aclose(self) -> None: ...


def redelivery_to(services: Services, declared: Declared) -> Redelivery:
    match declared:
        case QueueConsumer() | SubscriptionConsumer():
            entity = declared.queue if isinstance(declared, QueueConsumer) else declared.topic
            outgoing = partial(_outgoing, entity=entity, consumer=declared.consumer.name)
            is_queue, sessions = isinstance(declared, QueueConsumer), bool(declared.session_lock)
            return _ServiceBus(services, entity, outgoing, is_queue=is_queue, sessions=sessions)
        case StreamConsumer():
            return _EventHub(services, declared)
    return _InProcess(services, declared)


def redelivery_to_queue(broker: Services, source: Source, uses_base64: bool) -> Redelivery:
    """For a plain function. Each copy's `outgoing` is sent under the id that it has, and without added properties."""
    if source.kind is Kind.STORAGE_QUEUE:
        return _StorageQueue(broker, source.entity, uses_base64)
    return _ServiceBus(broker, source.entity, _as_planned, is_queue=True, sessions=source.sessions)


def runs_in_process(declared: Declared) -> bool:
    """Whether redelivery runs the consumer's handler in this process."""
    return not isinstance(declared, QueueConsumer | SubscriptionConsumer | StreamConsumer)


class _ServiceBus:
    def __init__(
        self, services: Services, entity: str, outgoing: Callable[[Copy], Outgoing], *, is_queue: bool, sessions: bool
    ) -> None:
        self._services = services
        self._entity = entity
        self._outgoing = outgoing
        self._is_queue = is_queue
        self._sessions = sessions
        self._calling = partial(services.calling, Service.SERVICE_BUS, self._entity, timeout=None)
        self._sender: ServiceBusSender | None = None

    async def check(self, copy: Copy) -> None:
        self._message(copy)
        if self._sessions and not copy.delivery.session_id:
            raise ValueError(f"{self._entity} requires a session id.")
        if copy.has_grown:
            async with self._calling():
                batch = await self._services.throttle.call(self._link().create_message_batch)
            # Check the edited message's size by adding it to a batch, which raises if it is too large. Skip this if the
            # original was already too large for a batch, because the Premium tier accepts larger single messages.
            if len(copy.original.delivery.body) < batch.max_size_in_bytes:
                batch.add_message(self._message(copy))

    async def deliver(self, copies: Sequence[Copy]) -> Mapping[str, str]:
        # A partitioned or session-enabled entity accepts only one partition key or session id per batch.
        by_key = defaultdict[object, list[tuple[str, ServiceBusMessage]]](list)
        for copy in copies:
            message = self._message(copy)
            by_key[message.session_id, message.partition_key or message.session_id].append((copy.name, message))

        async with self._calling():
            for batch in by_key.values():
                await self._send(batch)
        return {}

    async def aclose(self) -> None:
        if self._sender:
            await self._sender.close()

    async def _send(self, batch: Sequence[tuple[str, ServiceBusMessage]]) -> None:
        """Send copies in order. Each comes with the name of its failed message."""
        messages = [message for _, message in batch]
        request = partial(self._link().send_messages, messages if len(messages) > 1 else messages[0])
        try:
            await self._services.throttle.call(request, sends=len(messages))
        except MessageSizeExceededError as error:
            if not (half := len(messages) // 2):
                [(name, _)] = batch
                raise InvalidRequest(
                    f"The copy of {name} is too large for {self._entity}. Shorten or discard that message."
                ) from error
            await self._send(batch[:half])
            await self._send(batch[half:])
        except ServiceBusError as error:
            if len(messages) == 1 or condition_of(error) != "not-allowed":
                raise
            # A partitioned entity with duplicate detection refuses a batch of messages that have no common key.
            for named_message in batch:
                await self._send([named_message])

    def _message(self, copy: Copy) -> ServiceBusMessage:
        outgoing, original = self._outgoing(copy), copy.original
        before = {name: _sendable(value) for name, value in original.delivery.properties.items()}
        unchanged = {
            name: encoded
            for name, encoded in original.encoded_properties.items()
            if name in outgoing.properties and repr(outgoing.properties[name]) == repr(before[name])
        }
        # The size limits apply to the encoded values. The text of a binary value is a third longer.
        message = message_of(replace(outgoing, properties={**outgoing.properties, **unchanged}))
        message.application_properties = {
            **(message.application_properties or {}),
            **{name: verbatim(encoded) for name, encoded in unchanged.items()},
        }
        for name, value in original.broker_properties.items():
            setattr(message, name, value)
        if original.typed_correlation_id is not None:
            message.correlation_id = cast(str, original.typed_correlation_id)  # The SDK sends any AMQP id type.
        return message

    def _link(self) -> ServiceBusSender:
        client = self._services.service_bus()
        connect = client.get_queue_sender if self._is_queue else client.get_topic_sender
        self._sender = self._sender or connect(self._entity)
        return self._sender


@dataclass(slots=True)
class _StorageQueue:
    broker: Services
    queue: str
    uses_base64: bool
    _client: QueueClient | None = None

    async def check(self, copy: Copy) -> None:
        try:
            self._text(copy)
        except InvalidRequest as error:
            raise ValueError(error) from error

    async def deliver(self, copies: Sequence[Copy]) -> Mapping[str, str]:
        for copy in copies:
            async with self.broker.calling(Service.STORAGE, self.queue):
                self._client = self._client or queue_client(self.broker, self.queue)
                await self._client.send_message(self._text(copy), time_to_live=_NEVER_EXPIRES)
        return {}

    async def aclose(self) -> None:
        if self._client:
            await self._client.close()

    def _text(self, copy: Copy) -> str:
        return stored_text(copy.delivery.body, uses_base64=self.uses_base64)


class _EventHub:
    def __init__(self, services: Services, declared: StreamConsumer[Any]) -> None:
        self._brokers = services.runtime.clients.brokers
        self._declared = declared
        self._calling = partial(services.calling, Service.EVENT_HUBS, declared.hub)
        self._sender = self._brokers.sender(services.topology.destination(declared.hub))
        self._limit: int | None = None

    async def check(self, copy: Copy) -> None:
        if len(copy.delivery.partition_key or "") > _MAX_PARTITION_KEY:
            raise ValueError(f"A partition key has at most {_MAX_PARTITION_KEY} characters.")

        event = self._outgoing(copy)
        texts = [*event.properties, *event.properties.values()]
        least_size = len(event.body) + sum(len(text) for text in texts if isinstance(text, str))
        if least_size > _ALWAYS_FITS and least_size >= (limit := await self._max_bytes()):
            raise ValueError(f"An event has at most {limit:,} bytes, {_WITH_PROPERTIES}")

    async def deliver(self, copies: Sequence[Copy]) -> Mapping[str, str]:
        remaining = {copy.name: self._outgoing(copy) for copy in copies}
        failures = {}
        while remaining:
            async with self._calling():
                try:
                    sent = {event.message_id for event in await self._sender.send(list(remaining.values()))}
                except SendingRefused as refusal:
                    if refusal.reason is not SendRefusal.TOO_LARGE:
                        raise
                    # `check` does not count the encoding. An event that fits in no batch is sent first, and alone.
                    first = next(iter(remaining))
                    failures[first] = f"The copy is too large for {self._declared.hub}, {_WITH_PROPERTIES}."
                    del remaining[first]
                    continue
            remaining = {name: event for name, event in remaining.items() if event.message_id not in sent}
        return failures

    async def aclose(self) -> None:
        await self._sender.close()

    def _outgoing(self, copy: Copy) -> Outgoing:
        return _outgoing(copy, self._declared.hub, self._declared.consumer.name)

    async def _max_bytes(self) -> int:
        if self._limit is None:
            async with self._calling(), self._brokers.event_hubs().client(self._declared.hub) as client:
                self._limit = (await client.create_batch()).max_size_in_bytes
        return self._limit


@dataclass(frozen=True, slots=True)
class _InProcess:
    """Redelivers a webhook event by running its handler in this process.

    The webhook's sender already received a 204 response and will not retry. This tool cannot repeat the HTTP request
    either, because only the sender can sign it.
    """

    services: Services
    declared: Declared

    async def check(self, copy: Copy) -> None: ...

    async def deliver(self, copies: Sequence[Copy]) -> Mapping[str, str]:
        return {copy.name: failure for copy in copies if (failure := await self._process(copy))}

    async def aclose(self) -> None: ...

    async def _process(self, copy: Copy) -> str | None:
        deliveries = deliveries_of(self.declared, copy.delivery)
        async with self.services.calling(Service.COSMOS, timeout=None):
            try:
                outcomes = await self.declared.consumer.consume_all(deliveries, retry_budget=RETRY_BUDGET)
            except TransientFailure:
                raise
            except Exception as error:  # noqa: BLE001 - one message must not stop the others
                return raised(error)
        for outcome in outcomes:
            match outcome:
                case Rejected(reason=reason, description=description):
                    return f"{reason}: {description}"
                case Busy():
                    return "Another copy is being processed. Resubmit this one unchanged when that has ended."
        return None


def copy_id(copy: Copy, consumer: str) -> str:
    """Return a new id, so that duplicate detection does not mistake the copy for the original.

    The id is a hash, so repeated attempts to send the same copy have the same id.
    """
    failed, message = copy.original.failed, as_broker_message(copy.delivery)
    identity = [failed.name, failed.since.isoformat(), message.source, message.message_id, consumer]
    edited = [message.partition_key, message.subject, sorted(message.properties.items())]
    digest = hashlib.sha256(json.dumps([*identity, *edited], default=repr).encode() + message.body).hexdigest()
    return f"resubmitted-{digest[:40]}"


def as_sent(copy: Copy, entity: str, consumer: str) -> Delivery:
    """Return the copy with its own id, and with the properties that link it to its original."""
    message = as_broker_message(copy.delivery)
    properties = {**message.properties, **sent_again(message, entity, consumer)}
    return replace(message, message_id=copy_id(copy, consumer), properties=properties)


def _outgoing(copy: Copy, entity: str, consumer: str) -> Outgoing:
    return _as_it_is(as_sent(copy, entity, consumer))


def _as_planned(copy: Copy) -> Outgoing:
    return _as_it_is(copy.outgoing or copy.delivery)


def _as_it_is(message: Delivery) -> Outgoing:
    return Outgoing(
        message_id=message.message_id or "",
        body=message.body,
        subject=message.subject,
        content_type=message.content_type,
        properties={name: _sendable(value) for name, value in message.properties.items()},
        session_id=message.session_id,
        partition_key=message.partition_key,
        correlation_id=message.correlation_id,
        due=None,
    )


def _sendable(value: Any) -> Any:
    """Add the AMQP types that a parked event can need but the outbox does not: `ulong`, and those of list items."""
    if isinstance(value, list):
        return list(typed({str(index): _sendable(each) for index, each in enumerate(value)}).values())
    return {"TYPE": "ULONG", "VALUE": value} if isinstance(value, int) and value >= 2**63 else value
