"""The settings of a consumer's source. `handler.py` has each handler's own, and `consumer.py` the state in memory."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Self

from ..clock import Clock, SystemClock
from ..database.model_conversion import Models
from ..database.store import Store
from ..delivery import Delivery
from ..hooks import Hook, silent
from ..markers.placement import Placement
from ..outbox.messages import Destination
from ..outbox.origin import producers_trace
from ..outbox.stored_messages import Unsent
from ..retries.classification import ExceptionTypes
from ..retries.policy import Holding
from ..retries.repeating import RepeatedBy
from .effects import Claims, Effect
from .handler import Handler, message_id
from .routing import Routing
from .sessions import SessionSettings
from .versions import Versions

_MAX_BODY_BYTES = 1024 * 1024
"""The largest event of Event Hubs Standard (Microsoft Learn, "Event Hubs quotas"); a queue of Service Bus Standard
takes a quarter of it ("Service Bus quotas")."""
_CLAIMS = Claims()


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerConfig[M]:
    """The declaration of an `IdempotentConsumer`."""

    name: str
    """Part of every key. After a rename, copies of old messages are processed again."""
    handlers: Sequence[Handler[M]]
    """The source's handlers. If there are several, `routing` chooses one for each message."""
    store: Store
    """Where documents and markers are committed together."""
    latest_state: bool = False
    """Whether each handler returns a `State`, which is written without a marker unless a newer one is stored."""
    entity_markers: bool = False
    """Whether another consumer of this store uses `EntityAsMarker`. An `upsert` then reads, to keep the marker."""
    state_seconds: int | None = None
    """If a latest-state consumer uses this store, how long the version of a deleted document is kept."""
    renews: bool = False
    """Whether a copy restarts the retention of its marker or tombstone."""
    renamed: Callable[[Delivery], Delivery] | None = None
    """If the source has been renamed, converts a delivery to the one that the earlier source would have produced."""
    needs_request_marker: Callable[[Delivery], bool] | None = None
    """For a route that may know its caller only by the function key, returns whether that is so for a request."""
    trust_original_message_id: bool | None = None
    """Whether the properties `originalMessageId` and `originalSource` identify a resent message."""
    claims: Claims = _CLAIMS
    """Lease settings for messages with effects."""
    sessions: SessionSettings | None = None
    """For sessions: what happens to later messages after a rejection."""
    traceparent: Callable[[Delivery], str | None] = producers_trace
    """Returns the W3C trace context for outgoing messages. Defaults to the producer's."""
    max_body_bytes: int = _MAX_BODY_BYTES
    """Larger bodies are rejected before parsing."""
    holding: Holding = field(default_factory=Holding)
    """The limits for retrying a failing message."""
    stream: bool = False
    """Whether deliveries come from an event hub, where one failing event stops its whole hub partition."""
    repeated_by: RepeatedBy = RepeatedBy.BROKER
    """What runs a failed message again."""
    timeout: timedelta | float | None = None
    """The longest time for one run of the handler, as a `timedelta` or in seconds."""
    invocation_limit: float | None = None
    """Seconds from the start of an invocation until its handlers are cancelled."""
    counts_crashes: bool = False
    """Whether redelivered messages are recorded in the store while they run, to find one that kills the worker.

    The decorators turn this on for Service Bus and Event Hubs triggers. It costs two writes for each such run.
    """
    dispatch: Callable[[Sequence[Unsent]], None] | None = None
    """Receives the outgoing messages of each commit: `OutboxRelay.dispatch`. Must not block or raise."""
    models: Models = field(default_factory=Models)
    """Reads documents into models, and checks the models that are written."""
    clock: Clock = field(default_factory=SystemClock)
    """The source of time."""
    hook: Hook = silent
    """Receives telemetry events."""
    random: Callable[[], float] = random.random
    """Returns a uniform random number in [0, 1), which adds jitter to retries."""
    routing: Routing | None = field(default=None, repr=False, compare=False)
    """Chooses a handler by the message's type. Without it, the only handler takes every message."""

    # These fields summarise the handlers. Code that works on one message reads that message's `Handler` instead.
    placement: Placement = field(init=False, repr=False, compare=False)
    """The first handler's placement. All handlers have the same kind and retention."""
    publishes: Sequence[Destination] = field(init=False, repr=False, compare=False)
    effects: Sequence[Effect] = field(init=False, repr=False, compare=False)
    transient: ExceptionTypes = field(init=False, repr=False, compare=False)
    versions: Versions | None = field(init=False, repr=False, compare=False)
    """The versions of any handler, and strict ones if there are some."""
    identifies_by_message_id: bool = field(init=False, repr=False, compare=False)
    is_found_by_message_id: bool = field(init=False, repr=False, compare=False)
    """Whether the id of a marker's document follows from the message id."""

    def __post_init__(self) -> None:
        if not self.name:
            raise ValueError("A consumer needs a name, which is part of every key.")
        for handler in self.handlers:
            handler.check(self.name)
        _check_timeout(self.timeout)

        for name, value in _summary_of(self.handlers).items():
            object.__setattr__(self, name, value)

    @property
    def is_timed(self) -> bool:
        return self.timeout is not None or self.invocation_limit is not None

    def handler_for(self, delivery: Delivery) -> Handler[M]:
        """Return the handler that takes a delivery. Raises like `Routing.route`."""
        return self.handlers[self.routing.route(delivery) if self.routing else 0]

    def compared_type(self, handler: Handler[M], delivery: Delivery) -> str | None:
        """Return the type or subject that a copy must repeat, unless `meaning=` says which messages differ."""
        if not handler.compares_subjects:
            return None
        return self.routing.type_of(delivery) if self.routing else delivery.subject

    def identity_of(self, delivery: Delivery) -> object:
        """Return a delivery's identity. Its type is read only if the identity depends on the handler."""
        has_one_identity = len(self.handlers) == 1 or self.identifies_by_message_id
        handler = self.handlers[0] if has_one_identity else self.handler_for(delivery)
        return handler.identity(delivery)

    def map_handlers(self, change: Callable[[Handler[M]], Handler[M]]) -> Self:
        """Return a new consumer in which each handler is replaced by the result of `change`."""
        return replace(self, handlers=tuple(map(change, self.handlers)))

    def as_keyed(self, delivery: Delivery) -> Delivery:
        """Return the delivery with the source that appears in its key."""
        return self.renamed(delivery) if self.renamed else delivery


def passed[M](config: ConsumerConfig[M]) -> datetime:
    """Return a time that has already passed on every worker's clock, allowing for the declared clock skew."""
    return config.clock.now() - config.claims.skew


def _summary_of[M](handlers: Sequence[Handler[M]]) -> dict[str, object]:
    # A `def` handler's form of an effect comes last and wins, because its look-up runs in a thread.
    async_first = sorted(handlers, key=lambda handler: handler.runs_in_thread)
    effects = {effect.name: effect for handler in async_first for effect in handler.effects}
    destinations = {(to.kind, to.name): to for handler in handlers for to in handler.publishes}
    all_versions = [handler.versions for handler in handlers if handler.versions]
    identifies_by_message_id = all(handler.identity is message_id for handler in handlers)

    return {
        "placement": handlers[0].placement,
        "publishes": tuple(destinations.values()),
        "effects": tuple(effects.values()),
        "transient": tuple(kind for handler in handlers for kind in handler.transient),
        "versions": max(all_versions, key=lambda versions: bool(versions.strict), default=None),
        "identifies_by_message_id": identifies_by_message_id,
        "is_found_by_message_id": identifies_by_message_id and bool(handlers[0].placement.documents),
    }


def _check_timeout(timeout: object) -> None:
    seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
    is_positive = isinstance(seconds, int | float) and not isinstance(seconds, bool) and seconds > 0
    if timeout is not None and not is_positive:
        raise ValueError(f"timeout={timeout!r} is invalid. Pass a positive timedelta or number of seconds.")
