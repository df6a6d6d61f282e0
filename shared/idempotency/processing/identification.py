"""Computes the key, partition and fingerprint of a delivery, under the current rules or those of an earlier release.

Earlier releases read a few kinds of message differently (`Delivery.legacy`). If only the fingerprint differs, the old
fingerprint is accepted too, which costs no request. If the key differs, the old marker is read first. If that marker
exists, the message keeps its old identity, so that its unfinished external calls keep their idempotency keys.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, timedelta
from functools import partial
from secrets import token_hex

from ..config.consumer_config import ConsumerConfig
from ..config.handler import Handler, message_id
from ..database.store import Document, Store, read_latest
from ..delivery import Delivery
from ..errors import CommitConflict, IdentityMismatch, Malformed, Rejection, TooLarge, TransientFailure, Unwanted
from ..keys.fields import without_boundary
from ..keys.fingerprint import INLINE_BYTES, Fingerprint
from ..keys.key import DeduplicationKey
from ..keys.named import named_partition
from ..markers.identified_message import IdentifiedMessage
from ..markers.marker import LEGACY_IDENTITY, Marker
from ..markers.placement import InboxMarker, marker_for
from ..markers.renewal import renewal_by_consumer
from ..markers.request_marker import RequestMarker
from ..markers.subjects import digest_of
from ..markers.succession import Try
from ..ordering.early_versions import StrictVersion
from ..ordering.missing import Entry, entry_for
from ..ordering.versions import strict_version
from ..retries.backoff import Backoff
from ..retries.classification import OUTAGES, ExceptionTypes
from ..retries.delivery_state import DeliveryState
from ..retries.repeating import RepeatedBy

_YIELD_EVERY = 250
"""Other invocations get to use the event loop after this many deliveries, because a batch can have 10,000."""


class Identifier[M]:
    """Identifies the deliveries of one invocation."""

    def __init__(self, config: ConsumerConfig[M], deadline: float) -> None:
        self._config = config
        self.handler = config.handlers[0]
        """The current delivery's handler. Its functions also read the delivery's legacy forms."""
        self._type_digest: str | None = None
        self._deadline = deadline
        self._count = 0
        self.outage: TransientFailure | None = None
        """A failure of the database. While it is set, every identification fails with it."""
        # These caches are keyed by `id(delivery)`, because the events of a batch can share one legacy delivery, which
        # is the whole message.
        self._legacy: dict[int, IdentifiedMessage | None] = {}
        self._recorded: dict[int, bool] = {}

    async def identify(self, state: DeliveryState) -> IdentifiedMessage:
        """Identify a delivery, and record its key, partition and attempt id in `state`.

        Raises a `Rejection` for an unusable message, and `TransientFailure` if an old marker cannot be read. Exceptions
        from the consumer's own functions, such as `identity`, propagate.
        """
        if self.outage:  # Later deliveries must not overtake the delivery that failed in the outage.
            raise self.outage

        self._count += 1
        if self._count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)

        config = self._config
        delivery = state.delivery
        size = len(delivery.body)
        if size > config.max_body_bytes:
            raise TooLarge(
                f"The body has {size} bytes; {config.name} accepts at most {config.max_body_bytes} (max_body_bytes)."
            )

        if routing := config.routing:
            try:
                self.handler = config.handler_for(delivery)
            except (Malformed, Unwanted):
                if not delivery.rejection:  # An unreadable event has no reliable type, so it is never ignored.
                    raise
                self.handler = config.handlers[0]
            else:
                self._type_digest = digest_of(routing.type_of(delivery)) if routing.subject_from else None

        try:
            if delivery.rejection:
                raise delivery.rejection
            state.key = DeduplicationKey.of(config.name, delivery.source, self.handler.identity(delivery))
            message = await self._message(delivery, state.key)
        except Rejection as rejection:
            # Earlier releases accepted more placeholder ids. If only the id was rejected, one of those releases may
            # have processed this same delivery.
            own_variant = () if delivery.rejection or state.key else ((delivery,),)
            old = await self._with_legacy(None, (*delivery.legacy, *own_variant))
            if not old and isinstance(rejection, Malformed) and not delivery.rejection:
                # The model may have become stricter since the first copy, or one of its rules may depend on the time.
                old = await self._recorded_as(self.handler.salvage, delivery, latest=True)
            if not old:
                raise
            message = old
        else:
            legacy_fields = self.handler.legacy_fields if self.handler.legacy_markers else None
            old = await self._recorded_as(legacy_fields, delivery, raising=OUTAGES)
            message = old or await self._with_legacy(message, delivery.legacy) or message

        state.key = message.key
        state.partition = message.partition
        state.attempt_id = message.attempt_id
        return message

    async def _message(self, delivery: Delivery, key: DeduplicationKey) -> IdentifiedMessage:
        handler = self.handler
        meaning = (*delivery.meaning, *handler.meaning(delivery))

        if handler.fingerprint and len(delivery.body) > INLINE_BYTES:
            selected: bytes | None = await asyncio.to_thread(handler.fingerprint, delivery)
        else:
            selected = (handler.fingerprint or without_boundary)(delivery)

        fingerprint = await Fingerprint.of_any_size(delivery.body, meaning)
        selected_fingerprint = None if selected is None else await Fingerprint.of_any_size(selected, meaning)
        content = selected_fingerprint or fingerprint
        has_tries = self._config.repeated_by is RepeatedBy.CLIENT and handler.identity is not message_id

        return IdentifiedMessage(
            delivery=delivery,
            key=key,
            fingerprint=fingerprint,
            selected_fingerprint=selected_fingerprint,
            partition=named_partition(handler.partition(delivery), self._config.store),
            marker_id=handler.placement.marker_id(delivery, key),
            attempt_id=token_hex(16),
            type_digest=self._type_digest,
            request_marker=self._request_marker(delivery, key, content),
            own_try=Try.of(delivery.message_id, content) if has_tries else None,
        )

    def _request_marker(self, delivery: Delivery, key: DeduplicationKey, content: Fingerprint) -> RequestMarker | None:
        is_needed = self._config.needs_request_marker
        placement = self.handler.placement
        if is_needed and is_needed(delivery) and isinstance(placement, InboxMarker):
            return RequestMarker(key, content, placement.retention.seconds)
        return None

    async def _with_legacy(
        self, message: IdentifiedMessage | None, legacy_variants: Sequence[Sequence[Delivery]]
    ) -> IdentifiedMessage | None:
        for variant in legacy_variants:
            # An outage must not hide an old marker. But the app's functions may always fail for a body that they were
            # not written for, such as an event's envelope, so only a body that they have just read is retried.
            is_readable = message is not None and variant[0].body == message.delivery.body
            old = await self._legacy_message(variant[0], OUTAGES if is_readable else ())
            if old and message and len(variant) == 1 and _marker_location(old) == _marker_location(message):
                message = replace(message, legacy=(*message.legacy, old))
            elif old and self.handler.legacy_markers and await self._all_recorded(variant):
                return _as_redelivery(old)
        return message

    async def _recorded_as(
        self,
        reading: Callable[[Delivery], Delivery | None] | None,
        delivery: Delivery,
        *,
        latest: bool = False,
        raising: ExceptionTypes = (),
    ) -> IdentifiedMessage | None:
        """Identify a delivery by another reading of its fields, if a marker proves that it was processed like that."""
        config = self._config
        try:
            other = reading(delivery) if reading else None
            if other is None:
                return None
            key = DeduplicationKey.of(config.name, other.source, self.handler.identity(other))
            message = await self._message(other, key)
        except tuple(raising):
            raise
        except Exception:  # noqa: BLE001 - that reading cannot have led to a marker
            return None

        document, marker = await self._read(message, latest=latest)
        if marker and message.is_copy_of(marker):
            return _as_redelivery(message)
        if document and marker and config.renews:  # The id is known, although its new content may be invalid.
            await self._renew(message, document, marker)
        return None

    async def _renew(self, message: IdentifiedMessage, document: Document, marker: Marker) -> None:
        now = self._config.clock.now()
        if renewal := renewal_by_consumer(message.key.digest, document, marker, self.handler.placement, now):
            with suppress(CommitConflict, Rejection, TransientFailure):  # The next delivery tries again.
                await self._config.store.commit(message.partition, [renewal])

    async def _legacy_message(self, delivery: Delivery, raising: ExceptionTypes = ()) -> IdentifiedMessage | None:
        if id(delivery) not in self._legacy:
            with _suppressing_all_but(raising):  # The earlier release failed in the same way, so it wrote no marker.
                config = self._config
                keyed = config.as_keyed(delivery)
                key = DeduplicationKey.of(config.name, keyed.source, self.handler.identity(keyed), legacy=True)
                self._legacy[id(delivery)] = replace(await self._message(keyed, key), identity_version=LEGACY_IDENTITY)
        return self._legacy.setdefault(id(delivery), None)

    async def _all_recorded(self, variant: Sequence[Delivery]) -> bool:
        for delivery in variant:
            if id(delivery) not in self._recorded:
                old = await self._legacy_message(delivery)
                _, marker = await self._read(old) if old else (None, None)
                self._recorded[id(delivery)] = bool(old and marker and old.is_recorded_by(marker))
            if not self._recorded[id(delivery)]:
                return False
        return True

    async def _read(self, message: IdentifiedMessage, *, latest: bool = False) -> tuple[Document | None, Marker | None]:
        config = self._config
        backoff = Backoff(self._deadline, config.clock, config.random)
        read = partial(read_latest, config.store) if latest else config.store.read

        while True:
            try:
                document = await read(message.partition, message.marker_id)
                return document, marker_for(message.key, document, config.clock.now())
            except IdentityMismatch:
                return None, None
            except TransientFailure as failure:
                self.outage = failure
                await config.clock.sleep(backoff.delay_after(failure))
                self.outage = None


def partition_of[M](
    config: ConsumerConfig[M], delivery: Delivery, *, even_if_ignored: bool = False, raising: ExceptionTypes = ()
) -> str | None:
    """Return a delivery's partition if it can be read, even if the type is unknown or other fields are invalid.

    Returns None for an ignored message, unless `even_if_ignored` is set. Of the exceptions from the app's functions,
    only those in `raising` propagate.
    """
    handlers = possible_handlers(config, delivery, even_if_ignored=even_if_ignored, raising=raising)
    for read, _is_salvaged in ways_to_read_partition(handlers, config.store, delivery):
        with _suppressing_all_but(raising):
            return read()
    return None


def ways_to_read_partition[M](
    handlers: Sequence[Handler[M]], store: Store, delivery: Delivery
) -> Iterator[tuple[Callable[[], str], bool]]:
    """Yield the calls that may return a delivery's partition, in the order in which to try them. Each call may raise.

    The second value says whether the call reads only the valid fields of the body, without `parse=`.
    """

    def from_message(handler: Handler[M], message: Delivery) -> str:
        return named_partition(handler.partition(message), store)

    def from_valid_fields(handler: Handler[M], salvage: Callable[[Delivery], Delivery]) -> str:
        return from_message(handler, salvage(delivery))

    for handler in handlers:
        yield partial(from_message, handler, delivery), False

    for handler in handlers:
        if handler.salvage:
            yield partial(from_valid_fields, handler, handler.salvage), True


def possible_handlers[M](
    config: ConsumerConfig[M], delivery: Delivery, *, even_if_ignored: bool, raising: ExceptionTypes = ()
) -> Sequence[Handler[M]]:
    """Return the handler that takes a delivery, or all handlers if that is not known."""
    with _suppressing_all_but(raising):
        try:
            return [config.handler_for(delivery)]
        except Unwanted:
            if not (delivery.rejection or even_if_ignored):
                return []
    return config.handlers


def strict_version_of[M](config: ConsumerConfig[M], delivery: Delivery) -> StrictVersion | None:
    """Return a message's strict version, even if other fields are invalid.

    Returns None if its handler has no strict versions, or the version cannot be read.
    """
    if not config.versions:
        return None

    with suppress(Exception):  # The app's functions may raise anything.
        handler = config.handler_for(delivery)
        if not (handler.versions and handler.versions.strict):
            return None

        with suppress(Exception):
            return strict_version(handler.versions, config.name, delivery)
        if handler.salvage:
            return strict_version(handler.versions, config.name, handler.salvage(delivery))
    return None


def session_entry[M](
    config: ConsumerConfig[M], key: DeduplicationKey | None, delivery: Delivery, *, raising: ExceptionTypes = ()
) -> Entry:
    """Describe a message as its session would list it. Without a key, the exceptions in `raising` propagate."""
    digest = key.digest if key else ""
    if not config.handlers[0].valid_fields or config.identifies_by_message_id:
        return entry_for(digest, delivery)
    if key is None:
        return entry_for(digest, delivery, _likely_keys(config, delivery, raising))

    # The functions that gave the key may fail now. Without a likely key, this would match any message with its id.
    likely_keys = _likely_keys(config, delivery, ())
    return entry_for(digest, delivery, likely_keys if len(likely_keys) == 1 else {digest})


def _likely_keys[M](config: ConsumerConfig[M], delivery: Delivery, raising: ExceptionTypes) -> set[str]:
    """Return the key digest that a delivery's valid fields give, or for an unknown type, the digest of each handler.

    A digest can differ from the real key, because the model's own validators do not run. The set is empty if only the
    message id can identify the delivery.
    """
    with _suppressing_all_but(raising):
        return {_likely_key_for(config, config.handler_for(delivery), delivery, raising)} - {""}

    digests = [(handler, _likely_key_for(config, handler, delivery, raising)) for handler in config.handlers]
    if not any(digest for handler, digest in digests if handler.identity is not message_id):
        return set()
    return {digest for _, digest in digests if digest}


def _likely_key_for[M](
    config: ConsumerConfig[M], handler: Handler[M], delivery: Delivery, raising: ExceptionTypes
) -> str:
    if not handler.valid_fields:
        return ""

    # The body need not be JSON, and `parse=` can take the fields from anywhere.
    for reading in (handler.valid_fields, lambda unchanged: unchanged):
        with _suppressing_all_but(raising):
            keyed = reading(config.as_keyed(delivery))
            return DeduplicationKey.of(config.name, keyed.source, handler.identity(keyed)).digest
    return ""


@contextmanager
def _suppressing_all_but(raising: ExceptionTypes) -> Iterator[None]:
    try:
        yield
    except (Exception, SystemExit) as error:  # The app's functions may raise anything.
        if isinstance(error, tuple(raising)):
            raise


def _as_redelivery(message: IdentifiedMessage) -> IdentifiedMessage:
    """Return the message as a redelivery, whose marker the pipeline reads before it runs the handler."""
    return replace(message, delivery=replace(message.delivery, attempt=max(message.delivery.attempt, 2)))


def _marker_location(message: IdentifiedMessage) -> tuple[str, str, str]:
    return message.partition, message.marker_id, message.key.digest


# Tells apart keyless events that have the same sequence number because their hub was deleted and created again.
#
# The first event at a position has the key that every release gives it, so ordinary traffic needs no additional
# request. An event that finds another event's marker there gets a second key, which includes its enqueued time.

_PRECISION = timedelta(seconds=1)
"""Capture files record the enqueued time in whole seconds."""
_MAX_SKEW = timedelta(minutes=5)
"""How far a worker's clock may have been behind the hub's. Too small a value would process an event twice."""


def is_of_other_event(marker: Marker, delivery: Delivery) -> bool:
    """Return whether the marker at a keyless event's position was written for an event of another hub."""
    enqueued_at = delivery.position_enqueued_at
    if enqueued_at is None:
        return False
    if marker.position_enqueued_at:
        return abs(enqueued_at - marker.position_enqueued_at) > _PRECISION

    # An earlier release wrote the marker. It cannot have processed an event before that event was enqueued.
    return enqueued_at > marker.processed_at + _MAX_SKEW


def with_second_key[M](handler: Handler[M], message: IdentifiedMessage, marker: Marker) -> IdentifiedMessage | None:
    """Return the message under its second key, or None if `marker`, which has its marker's id, decides as usual."""
    delivery = message.delivery
    has_first_key = marker.key == message.key.digest
    if delivery.position_enqueued_at is None or (has_first_key and not is_of_other_event(marker, delivery)):
        return None

    message_id = f"{delivery.message_id}@{delivery.position_enqueued_at.astimezone(UTC):%Y%m%dT%H%M%SZ}"
    delivery = replace(delivery, message_id=message_id, position_enqueued_at=None, legacy=())
    key = DeduplicationKey.of(message.key.consumer, delivery.source, handler.identity(delivery))

    # The key is unchanged if the consumer's `identity` ignores the message id. If an entity's id ignores it, both keys
    # share one document, which can already hold the second key.
    if key == message.key or not (has_first_key or marker.key == key.digest):
        return None

    marker_id = handler.placement.marker_id(delivery, key)
    return replace(message, delivery=delivery, key=key, marker_id=marker_id, legacy=())
