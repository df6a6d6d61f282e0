"""Reads and removes messages in the dead-letter queues of Service Bus queues and subscriptions."""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import batched, chain
from types import MappingProxyType
from typing import Any

from azure.servicebus import ServiceBusReceivedMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusReceiver
from azure.servicebus.exceptions import MessageLockLostError, ServiceBusError

from ....app import Declared, Service
from ....app.once.resubmitted import original_id
from ....idempotency import Delivery, Reason
from ....idempotency.diagnostics.description import joined
from ....idempotency.processing.identification import partition_of
from ....relay.service_bus import condition_of
from ....transports.dead_letter_text import from_dead_letter
from ....transports.resubmission import as_first_sent, producer_properties
from ....transports.service_bus import SYSTEM_PROPERTIES, QueueConsumer, SubscriptionConsumer
from ...environment.app_code import AppCode
from ...environment.entity_paths import service_bus_for
from ...environment.renames import rename_of
from ...environment.services import Services
from ...environment.sources import Source, connected
from ...errors import Gaps, InvalidRequest, ServiceUnavailable, choices, gather
from ...project.entity_uses import is_foreign
from ..amqp_values import BodyType
from ..identification import (
    deliveries_of,
    ids_and_keys,
    may_be_strict,
    partitions_of,
    salvaged_key,
    session_entries,
    strict_versions,
)
from ..model import FailedMessage, OpenMessage, Selection, SessionGap
from . import once_queues
from .encoded_messages import Content, content_of, keeping_content
from .lock_errors import NotOpened, lock_lost

_PAGE = 250
"""The maximum number of messages per request. It is small enough to settle them all before their locks expire."""
_PAGE_BYTES = 4 * 2**20
"""The most bytes of selected messages to lock at once. Their copies must be uploaded before the locks expire."""
_PEEKED_PER_WANTED = 4
"""Limits a page by the number of wanted messages in the page before it, so that scattered ones get short pages.

Every peeked message counts towards the rate limit.
"""
_MAX_PEEKS_PER_RECEIVER = 5_000
"""The SDK grants a receiver's management link credit for 10,000 responses, and never renews it. Later ones time out."""
_WAIT = 5.0
"""Seconds to wait for messages in one receive call."""
_PEEK_TIMEOUT = 15.0
"""The timeout in seconds for one peek, including the time to authenticate and open the AMQP link."""
_MAX_LINKS = 8
_SAMPLES = 20
"""The number of messages per dead-letter reason that `find` caches.

After listing messages, the CLI reads a few of them to recommend what the operator should do next. The cache avoids
opening a second connection for that.
"""
MAX_NAMED_SESSIONS = 100
"""The number of sessions with a gap that `status` names per consumer. `find` caches the first message of each."""
_REASON, _DESCRIPTION = _ADDED_BY_BROKER = "DeadLetterReason", "DeadLetterErrorDescription"
_BROKER_PROPERTIES = ("to", "reply_to", "reply_to_session_id")
_MAX_TIME_TO_LIVE = timedelta(milliseconds=2**32 - 1)
"""The largest TTL that fits into the AMQP header. A message with a longer one gets the entity's default."""
_OUT_OF_REACH = (
    "It is too far back in the queue. Every earlier message must be locked too, and their locks expired first. "
    "Resubmit or discard the earlier ones, or raise the entity's lockDuration."
)

type _Page = Sequence[ServiceBusReceivedMessage]


@dataclass(frozen=True, slots=True)
class _Entity:
    name: str
    subscription: str | None = None
    once: Source | None = field(default=None, compare=False, kw_only=True)
    """Set if a `once` function reads the entity."""
    successor: str | None = field(default=None, compare=False, kw_only=True)
    """Set if that consumer has left the entity by a rename."""

    def __str__(self) -> str:
        return f"{self.name}/{self.subscription}" if self.subscription else self.name


class DeadLetters:
    """Reads the dead-letter queue of every entity that is in the topology or that a `once` function reads.

    To read another queue or subscription, pass its path (`queue` or `topic/subscription`) as the consumer name.
    In an existing namespace, that also applies to the entities in the topology that the app does not read.
    """

    command = "dead-letters"

    def __init__(self, services: Services) -> None:
        self._services = services
        self._links = asyncio.Semaphore(_MAX_LINKS)
        self._samples: dict[str, OpenMessage] = {}
        self._entities: dict[str, _Entity] = {}
        for name, declared in services.consumers.items():
            if isinstance(declared, QueueConsumer):
                self._entities[name] = _Entity(declared.queue)
            elif isinstance(declared, SubscriptionConsumer):
                self._entities[name] = _Entity(declared.topic, declared.subscription)
        self._other_names: dict[str, list[str]] = {}
        for name, source in once_queues.by_name(services).items():
            self._entities[name] = _Entity(source.entity, source.group or None, once=source)
            for other in once_queues.other_names(services, source) - services.consumers.keys():
                self._other_names.setdefault(other, []).append(name)
        topology = services.topology
        subscriptions = [_Entity(name, each) for name, topic in topology.topics.items() for each in topic.subscriptions]
        renames = filter(None, (rename_of(services, name) for name in services.consumers))
        successors = {rename.old: rename.consumer for rename in renames}
        self._read_by_default = list(self._entities)
        for entity in (*map(_Entity, topology.queues), *subscriptions):
            if entity not in self._entities.values():
                name = f"/{entity}" if str(entity) in services.consumers else str(entity)
                self._entities[name] = replace(entity, successor=successors.get(str(entity)))
                if not is_foreign(services, str(entity)):
                    self._read_by_default.append(name)

    def canonical(self, name: str) -> str:
        """Return a message's name as it is listed, if `name` begins with the name of its function or entity."""
        consumer, _, number = name.rpartition(":")
        first, *others = self._meant_by(consumer)
        return name if others or not consumer else f"{first}:{number}"

    async def find(self, selection: Selection, gaps: Gaps | None = None) -> Sequence[FailedMessage]:
        """Find the matching messages. Queues are read concurrently, because opening each AMQP link takes a second."""
        selection = replace(selection, names=frozenset(map(self.canonical, selection.names)))
        named = {name.rpartition(":")[0] for name in selection.names if _sequence_number(name)}
        consumers = named if selection.names else set(self._read_by_default)
        if selection.consumer:
            consumers, selection = set(self._meant_by(selection.consumer)), replace(selection, consumer=None)
        reads = [self._find(each, selection) for each in sorted(consumers) if self._has_queue(each)]
        return list(chain(*await gather(gaps.collect(read) if gaps else read for read in reads)))

    async def identified(self, messages: Sequence[FailedMessage], gaps: Gaps | None = None) -> Sequence[FailedMessage]:  # noqa: ARG002
        return messages

    def is_name(self, text: str) -> bool:
        consumer = text.rpartition(":")[0]
        return bool(_sequence_number(text)) and (consumer in self._entities or consumer in self._other_names)

    async def searchable[T](
        self, terms: Callable[[OpenMessage], T], limit: float, gaps: Gaps, ids: Collection[str]
    ) -> list[tuple[FailedMessage, T]]:
        """Return the first `limit` messages of each dead-letter queue, with their search terms.

        A dead letter whose name is in `ids` is read even if it is beyond the limit, or if its queue belongs to
        another team.
        """
        named = self._entities.keys() & {id.rpartition(":")[0] for id in ids}
        consumers = dict.fromkeys([*self._read_by_default, *named])

        async def read(consumer: str) -> list[tuple[FailedMessage, T]]:
            found = list[tuple[FailedMessage, T]]()
            async with self._links, aclosing(self._queue(consumer)) as queue:
                async for page in queue.peek():
                    found += [(each.failed, terms(each)) for each in map(queue.opened, page)]
                    if len(found) >= limit:
                        gaps.note_partial_search(
                            f"Only the first {len(found):,} dead-lettered messages of {consumer} were searched. "
                            "The command `dead-letters list --message-id ID` searches all."
                        )
                        return found + await read_named(consumer, queue, after=page[-1].sequence_number or 0)
            return found

        async def read_named(consumer: str, queue: _Queue, *, after: int) -> list[tuple[FailedMessage, T]]:
            names = {name for name in map(self.canonical, ids) if name.rpartition(":")[0] == consumer}
            numbers = {number for number in map(_sequence_number, names) if number and number > after}
            if not numbers:
                return []
            opened = [queue.opened(message) async for page in queue.peek(numbers) for message in page]
            return [(message.failed, terms(message)) for message in opened if message.failed.name in names]

        return list(chain(*await gather(gaps.collect(read(each)) for each in consumers)))

    async def open(self, messages: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        """Yield the given messages with their content, in batches.

        Service Bus delivers in order, so `lock=True` also locks every earlier message in the queue. Messages that are
        still locked at the end are abandoned.
        """
        wanted = {_sequence_number(message.name) for message in messages}
        if not wanted:
            return
        if not lock and all(message.name in self._samples for message in messages):
            yield [self._samples[message.name] for message in messages]
            return
        largest = max(message.body_bytes for message in messages)
        count = min(_PAGE, 1 + _PAGE_BYTES // (largest or 1))
        async with aclosing(self._queue(messages[0].consumer)) as queue:
            async for page in queue.receive(set(wanted), count) if lock else queue.peek(set(wanted)):
                if found := [message for message in page if message.sequence_number in wanted]:
                    wanted -= {message.sequence_number for message in found}
                    yield [queue.opened(message) for message in found]

    def feed(self, consumer: str) -> "Feed":
        earlier = [name for name, entity in self._entities.items() if entity.successor == consumer]
        return Feed(consumer, {name: self._queue(name) for name in (*earlier, consumer)})

    async def probe(self, consumer: str) -> None:
        """Check that a consumer's dead-letter queue can be read."""
        async with self._links, aclosing(self._queue(consumer)) as queue:
            async for _ in queue.peek({1}):
                pass

    async def _find(self, consumer: str, selection: Selection) -> Sequence[FailedMessage]:
        numbers = {_sequence_number(name) for name in selection.names if name.rpartition(":")[0] == consumer}
        now, found, reasons = datetime.now(UTC), [], Counter[str]()
        sessions = set[str]()
        async with self._links, aclosing(self._queue(consumer)) as queue:
            async for page in queue.peek(numbers if selection.names else None):
                for message in map(queue.opened, page):
                    if selection.matches(failed := message.failed, now):
                        found.append(failed)
                        reasons[failed.reason] += 1
                        if reasons[failed.reason] <= _SAMPLES:
                            self._samples[failed.name] = message
                        if failed.gap and failed.gap.session_id not in sessions and len(sessions) < MAX_NAMED_SESSIONS:
                            sessions.add(failed.gap.session_id)
                            self._samples[failed.name] = message
        return found

    def _meant_by(self, name: str) -> Sequence[str]:
        return [name] if name in self._entities else self._other_names.get(name, [name])

    def _has_queue(self, consumer: str) -> bool:
        is_declared = consumer in self._services.consumers or consumer in self._services.once_functions
        return consumer in self._entities or not is_declared

    def _queue(self, consumer: str) -> "_Queue":
        if consumer in self._entities:
            return _Queue(self._services, consumer, self._entities[consumer])
        entity = _Entity(*consumer.rsplit("/", 1))
        if not entity.name or entity in self._entities.values():
            raise InvalidRequest(f"Unknown consumer {consumer!r}. {choices(self._entities)}")
        return _Queue(self._services, consumer, entity)


class Feed:
    """Peeks at a consumer's dead letters again and again, over links that stay open until `aclose`.

    During a rename, that includes those of its old queue or subscription.
    """

    def __init__(self, consumer: str, queues: Mapping[str, "_Queue"]) -> None:
        """The keys of `queues` are the names under which their dead letters are listed."""
        self.consumer = consumer
        self._queues = dict(queues)
        self._seen = {name: set[int]() for name in queues}

    async def arrivals(self, *, from_start: bool = False) -> list[FailedMessage]:
        """Return the messages that no earlier call has returned.

        A dead letter keeps its sequence number, so it can arrive ahead of known ones. Only `from_start` finds those.
        """
        found = []
        for name in list(self._queues):
            try:
                found += await self._arrivals_in(name, from_start=from_start)
            except InvalidRequest:
                if name == self.consumer:
                    raise
                await self._queues.pop(name).aclose()  # The old entity has been deleted, or its roles have been.
        return found

    async def _arrivals_in(self, name: str, *, from_start: bool) -> list[FailedMessage]:
        queue, seen = self._queues[name], self._seen[name]
        found = []
        async for page in queue.peek(start=1 if from_start else max(seen, default=0) + 1):
            found += [queue.opened(each).failed for each in page if each.sequence_number not in seen]
            seen.update(each.sequence_number or 0 for each in page)
        return found

    async def peek(self, messages: Sequence[FailedMessage]) -> dict[str, OpenMessage]:
        """Return those of the messages that are still dead letters, by name."""
        found = []
        for name, queue in self._queues.items():
            wanted = {_sequence_number(message.name) for message in messages if message.consumer == name}
            async for page in queue.peek(wanted):
                found += [queue.opened(each) for each in page if each.sequence_number in wanted]
        return {each.failed.name: each for each in found}

    async def aclose(self) -> None:
        async with AsyncExitStack() as opened:
            for queue in self._queues.values():
                opened.push_async_callback(queue.aclose)


class _Queue:
    """One dead-letter queue, and the messages that this command has locked in it."""

    def __init__(self, services: Services, consumer: str, entity: _Entity) -> None:
        self._services = services
        self._consumer = consumer
        self._entity = entity
        self._broker = services
        self._opened = AsyncExitStack()
        self._receiver: ServiceBusReceiver | None = None
        self._peeks = 0
        """The number of peek requests that `_receiver` has made."""
        self._locked: dict[int, ServiceBusReceivedMessage] = {}

    async def peek(self, wanted: Collection[int] | None = None, start: int = 1) -> AsyncIterator[_Page]:
        """Peek at the queue page by page. With `wanted`, read only the pages that hold those sequence numbers."""
        if wanted is None:
            while page := await self._page(start, _PAGE):
                yield page
                start = (page[-1].sequence_number or 0) + 1
            return

        remaining = deque(sorted(number for number in wanted if number >= start))
        count = _PAGE
        while remaining and (page := await self._page(remaining[0], min(count, len(remaining), _PAGE))):
            yield page
            passed = 0
            while remaining and remaining[0] <= (page[-1].sequence_number or 0):
                remaining.popleft()
                passed += 1
            count = _PEEKED_PER_WANTED * passed

    async def _page(self, start: int, count: int) -> _Page:
        if self._peeks >= _MAX_PEEKS_PER_RECEIVER:  # A queue that is peeked at holds no locks.
            await self._close_receiver()
        self._peeks += 1

        page: _Page = await self._call("peek_messages", count, sequence_number=start, timeout=_PEEK_TIMEOUT)
        await AppCode.current().turn()  # The caller opens the messages, which runs the app's functions.
        return page

    async def receive(self, wanted: set[int], count: int) -> AsyncIterator[_Page]:
        """Receive and lock `count` messages at a time, until every sequence number in `wanted` has been received.

        A message whose lock expires in the meantime is received again. Raises `NotOpened` if that keeps the
        receiver from reaching some of `wanted`.
        """
        seen, again = set[int](), 0
        while not seen >= wanted:
            page = await self._call("receive_messages", count, max_wait_time=_WAIT)
            received = {message.sequence_number: message for message in page}
            self._locked |= received
            again += len(received.keys() & seen)
            seen |= received.keys()
            if not page:
                return
            if again > len(seen):
                # A requested message that was passed over is gone, or locked by another receiver.
                furthest = max(seen)
                unreached = [f"{self._consumer}:{number}" for number in sorted(wanted) if number > furthest]
                if unreached:
                    raise NotOpened(dict.fromkeys(unreached, _OUT_OF_REACH))
                return
            yield [received[number] for number in sorted(received)]

    def opened(self, message: ServiceBusReceivedMessage) -> OpenMessage:
        async def remove(state: str, *, is_edited: bool = False) -> None:  # noqa: ARG001 - a dead letter is deleted
            try:
                await self._settle("complete_message", message)
            except ServiceUnavailable as error:
                if isinstance(error.__cause__, MessageLockLostError):
                    raise lock_lost(f"{self._consumer}:{message.sequence_number}", state) from error
                raise
            del self._locked[message.sequence_number or 0]

        declared = self._services.consumers.get(self._consumer)
        content = content_of(message)
        reason = str(content.properties.get(_REASON) or "")
        received = _delivery(getattr(declared, "source", self._entity.name), message, content)
        properties = producer_properties(received.properties)
        was_resubmitted = len(properties) < len(received.properties)
        delivery = replace(as_first_sent(received), properties=properties)
        broker_properties, key = _broker_properties(message), None
        if source := self._entity.once:
            metadata = {"sequence_number": message.sequence_number, **broker_properties}
            delivery = replace(delivery, message_id=original_id(received.message_id, received.properties))
            key = once_queues.key_of(self._services, source, delivery, **metadata)
        unbound_body = self._unbound_body(content, reason)
        reader = declared or self._services.consumers.get(self._entity.successor or "")
        aliases, keys = ids_and_keys(reader, delivery)
        if key:
            aliases, keys = frozenset({key.text, key.digest}), frozenset({key.digest})
        correlation_id = _typed_id(message, content, "correlation_id")
        return OpenMessage(
            failed=FailedMessage(
                name=f"{self._consumer}:{message.sequence_number}",
                consumer=self._consumer,
                source=self._entity.name,
                reason=reason,
                description=_description(content, reason, unbound_body),
                message_id=delivery.message_id,
                since=_utc(message.enqueued_time_utc),
                body_bytes=len(delivery.body),
                aliases=aliases,
                keys=keys,
                partitions=partitions_of(reader, delivery),
                salvaged=salvaged_key(reader, delivery),
                gap=_session_gap(declared, delivery, reason),
                session_entries=session_entries(reader, delivery),
                strict_versions=strict_versions(reader, delivery),
                may_be_strict=may_be_strict(reader, delivery),
                session_id=delivery.session_id,
                was_resubmitted=was_resubmitted,
                successor=self._entity.successor,
                unbound_body=unbound_body,
            ),
            delivery=delivery,
            remove=remove,
            broker_properties=broker_properties,
            typed_correlation_id=None if isinstance(correlation_id, str) else correlation_id,
            delivery_count=message.delivery_count,
            was_resubmitted=was_resubmitted,
            encoded_properties={name: content.encoded_properties[name] for name in properties},
            lost=content.lost,
            encoded=content.encoded if content.lost else b"",
        )

    def _unbound_body(self, content: Content, reason: str) -> BodyType | None:
        """The host only abandons a message that it cannot bind, so the broker's reason does not show that cause."""
        once = self._entity.once
        is_trigger_known = once or self._consumer in self._services.consumers
        if reason in Reason or not is_trigger_known:
            return None

        is_binary = once.is_binary if once else True
        return None if content.body_type.can_be_bound(is_binary=is_binary) else content.body_type

    async def aclose(self) -> None:
        """Abandon the messages that are still locked. If that fails, their locks expire."""
        try:
            with suppress(ServiceUnavailable):
                for messages in batched(self._locked.values(), _PAGE):
                    await gather(map(self._release, messages))
        finally:
            async with self._opened:
                await self._close_receiver()

    async def _close_receiver(self) -> None:
        """The next request opens another."""
        if self._receiver:
            with keeping_content():
                await self._receiver.close()
        self._receiver = None
        self._peeks = 0

    async def _release(self, message: ServiceBusReceivedMessage) -> None:
        try:
            await self._settle("abandon_message", message)
        except ServiceUnavailable as error:
            if not isinstance(error.__cause__, MessageLockLostError):
                raise

    async def _call(self, method: str, *arguments: object, **options: object) -> Any:
        async with self._calling() as receiver:
            try:
                return await self._services.throttle.call(partial(getattr(receiver, method), *arguments, **options))
            except ValueError as error:  # The SDK shuts a receiver down when its connection is lost.
                raise ConnectionAbortedError from error

    async def _settle(self, method: str, message: ServiceBusReceivedMessage) -> None:
        """Complete or abandon a locked message.

        Settlements run concurrently. When the connection is lost, each closes the receiver and opens it again, so the
        others fail with a `ValueError`, or with any Python error inside a plain `ServiceBusError`.
        """
        async with self._calling() as receiver:
            try:
                await self._services.throttle.call(partial(getattr(receiver, method), message))
            except (ValueError, ServiceBusError) as error:
                is_from_closed_receiver = type(error) in (ValueError, ServiceBusError) and not condition_of(error)
                if message.sequence_number in self._locked and is_from_closed_receiver:
                    raise ConnectionAbortedError from error
                raise

    @asynccontextmanager
    async def _calling(self) -> AsyncIterator[ServiceBusReceiver]:
        if self._entity.once and self._broker is self._services:
            self._broker = await self._opened.enter_async_context(connected(self._services, self._entity.once))
        async with self._broker.calling(Service.SERVICE_BUS, str(self._entity), timeout=None):
            self._receiver = self._receiver or self._connect()
            with keeping_content():
                yield self._receiver

    def _connect(self) -> ServiceBusReceiver:
        entity, dead = self._entity, ServiceBusSubQueue.DEAD_LETTER
        client = service_bus_for(self._broker, entity.name)
        if entity.subscription:
            return client.get_subscription_receiver(entity.name, entity.subscription, sub_queue=dead)
        return client.get_queue_receiver(entity.name, sub_queue=dead)


def as_delivery(source: str, message: ServiceBusReceivedMessage) -> Delivery:
    """Read a peeked message as its consumer does. A resubmitted copy gets the id of its original."""
    return as_first_sent(_delivery(source, message, content_of(message)))


def _session_gap(declared: Declared | None, message: Delivery, reason: str) -> SessionGap | None:
    """Return the message's session, unless the app recorded the gap when it rejected the message.

    The app records a gap in the message's partition before it dead-letters the message. It cannot do so if the broker
    dead-letters the message, or if the message has no partition.
    """
    if declared is None or not message.session_id:
        return None
    consumer = declared.consumer
    if not consumer.sessions:
        return None
    partitions = [partition_of(consumer, each, even_if_ignored=True) for each in deliveries_of(declared, message)]
    if reason in Reason and all(partitions):
        return None
    return SessionGap(message.session_id, next(iter(partitions), None))


def _description(content: Content, reason: str, unbound_body: BodyType | None) -> str:
    description = from_dead_letter(reason, str(content.properties.get(_DESCRIPTION) or ""))
    if unbound_body:
        unbound = f"The host cannot bind its body, which is {unbound_body.value}. "
        description = joined(unbound, description).edited(str.rstrip)

    parts = [*content.lost, *(f"property {name!r}" for name in content.undecodable_properties)]
    if parts:
        description = joined(f"Its {' and '.join(parts)} cannot be decoded. ", description).edited(str.rstrip)
    return description


def _delivery(source: str, message: ServiceBusReceivedMessage, content: Content) -> Delivery:
    properties = {name: value for name, value in content.properties.items() if name not in _ADDED_BY_BROKER}
    fields = {"sequence_number": message.sequence_number, **_broker_properties(message)}
    return Delivery(
        source=source,
        message_id=_id_text(_typed_id(message, content, "message_id")),
        body=content.body,
        attempt=2,  # An attempt above 1 makes the consumer check for a marker before it runs the handler.
        properties=MappingProxyType(properties),
        system_properties={name: fields[field] for name, field in SYSTEM_PROPERTIES.items() if field in fields},
        content_type=_text(message.content_type),
        subject=_text(message.subject),
        partition_key=message.partition_key,
        session_id=message.session_id,
        correlation_id=_id_text(_typed_id(message, content, "correlation_id")),
        enqueued_at=_utc(message.enqueued_time_utc),
    )


def _broker_properties(message: ServiceBusReceivedMessage) -> dict[str, Any]:
    """The broker properties to copy when the message is resubmitted.

    A dead-lettered message may have lost its TTL. It is then derived from the creation time and the absolute expiry
    time, which the sending SDK also wrote.
    """
    sent, lifetime = message.raw_amqp_message.properties, message.time_to_live
    if not lifetime and sent and 0 < (sent.creation_time or 0) < (sent.absolute_expiry_time or 0):
        lifetime = timedelta(milliseconds=min((sent.absolute_expiry_time or 0) - (sent.creation_time or 0), 2**32))
    values: dict[str, Any] = {name: _text(getattr(message, name)) for name in _BROKER_PROPERTIES}
    if lifetime and lifetime < _MAX_TIME_TO_LIVE:
        values["time_to_live"] = lifetime
    return {name: value for name, value in values.items() if value}


def _typed_id(message: ServiceBusReceivedMessage, content: Content, name: str) -> object:
    """Return the message id or correlation id as it was sent: as text, a number, a UUID or bytes."""
    return content.binary_ids.get(name, getattr(message, name))


def _id_text(value: object) -> str | None:
    """The host gives the app a binary id in upper-case hexadecimal."""
    return value.hex().upper() if isinstance(value, bytes) else _text(value)


def _text(value: object) -> str | None:
    """Read a field as text, as the host does. The SDK can return a number, a UUID, or bytes that are not UTF-8."""
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return None if value is None else str(value)


def _utc(moment: datetime | None) -> datetime:
    return (moment or datetime.fromtimestamp(0, UTC)).replace(tzinfo=UTC)


def _sequence_number(name: str) -> int:
    """The sequence number in a name such as `orders:17`, or 0 if the name is invalid."""
    consumer, _, number = name.rpartition(":")
    return int(number) if consumer and number.isdecimal() and len(number) < len(str(2**63)) else 0
