"""What a consumer declares. `pipeline.py` shows how it processes a message."""

import random
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any

from .clock import Clock, SystemClock
from .delivery_state import DeliveryState, reporting
from .documents.unit_of_work import UnitOfWork
from .effects.declaration import Claims, Effect
from .handler_run import Handler
from .hooks import Hook, silent
from .identity.delivery import Delivery, Property
from .identity.resend import identified
from .invocation import Invocation
from .markers.cache import CompletedMarkers
from .markers.duplicate_rate import DuplicateRate
from .markers.placement import InboxMarker, Placement
from .mistakes import Mistakes
from .ordering.session_gaps import Sessions
from .ordering.sessions import Line
from .ordering.versions import Versions
from .outbox.messages import Destination
from .outbox.origin import producers_trace
from .outbox.stored_messages import Unsent
from .outcome import Json, Outcome
from .retries.classification import ExceptionTypes, check_transient
from .retries.loop import Retries
from .retries.policy import Holding, QueueLimits
from .routing import Route, Routing
from .store import Store
from .supervision.crashes import Crashes
from .supervision.time_limit import check_timeout, deadlines_of
from .threads.handler_threads import HandlerThreads
from .turns import Turns

_MAX_BODY_BYTES = 1024 * 1024
"""The largest event of Event Hubs Standard (Microsoft Learn, "Event Hubs quotas"); a queue of Service Bus Standard
takes a quarter of it ("Service Bus quotas")."""
_PATIENCE = 30.0
"""Seconds that every caller has: half the minute for which Service Bus locks a message by default, never renewed
(Microsoft Learn, "Message transfers, locks, and settlement"). Without any, an outage would burn ten deliveries within
seconds. Whoever keeps a message locked for longer says so."""

_CLAIMS = Claims()
_CHOSEN: ContextVar[Handler[Any]] = ContextVar("chosen handler")


def message_id(delivery: Delivery) -> object:
    """The default identity: the producer's message id."""
    return delivery.message_id


def nothing_else(delivery: Delivery) -> Sequence[Property]:  # noqa: ARG001 - the signature of a declaration
    """The default of what is meant beside the body: nothing that the transport does not tell."""
    return ()


async def dispatch_to_handler(message: object, work: UnitOfWork) -> Json:
    """The `handler` of a consumer that has several. Tests and commands can wrap or replace it like any other."""
    return await _CHOSEN.get()(message, work)


async def _choosing(chosen: Handler[Any], handler: Handler[Any], message: object, work: UnitOfWork) -> Json:
    token = _CHOSEN.set(chosen)
    try:
        return await handler(message, work)
    finally:
        _CHOSEN.reset(token)


@dataclass(frozen=True, slots=True, kw_only=True)
class IdempotentConsumer[M]:
    """Processes deliveries with an effectively-once result. The decorators build one for each source.

    A message is rejected if `parse`, `partition`, `identity` or the placement raises a `Rejection` or returns an
    unusable value. Unexpected exceptions, also from the handler, are retried according to `holding`.
    """

    name: str
    """Part of every key. After a rename, copies of old messages are processed again."""
    parse: Callable[[Delivery], M]
    """Converts a delivery to the handler's message. Raises a `Rejection` if it is invalid."""
    partition: Callable[[Delivery], object]
    """Returns the partition key value, which must be non-empty and the same for every copy."""
    handler: Handler[M]
    """The business logic."""
    store: Store
    """Where documents and markers are committed together."""
    placement: Placement
    """Where the marker lives: `InboxMarker` or `EntityAsMarker`."""
    entity_markers: bool = False
    """Whether another consumer of this store uses `EntityAsMarker`. An `upsert` then reads, to keep the marker."""
    identity: Callable[[Delivery], object] = message_id
    """Returns the id that the producer repeats on every copy, or a tuple of parts. All parts are required."""
    meaning: Callable[[Delivery], Sequence[Property]] = nothing_else
    """Returns the properties that a copy must repeat, in addition to the body. By default the subject is compared, if
    both messages have one."""
    fingerprint: Callable[[Delivery], bytes] | None = None
    """Chooses the part of the body that a copy must repeat: `Ignore(...)`, `Include(...)` or a function. None means the
    whole body."""
    renamed: Callable[[Delivery], Delivery] | None = None
    """If the source has been renamed, converts a delivery to the one that the earlier source would have produced."""
    salvage: Callable[[Delivery], Delivery] | None = None
    """If `identity` or `partition` raises `Malformed`, returns a copy of the delivery for which they work. It is only
    used to find the marker of a message that was committed while its body was still valid. It may raise."""
    legacy_markers: bool = True
    """Whether to also look for a marker under the key that an earlier release gave the message. This costs a read."""
    trust_original_message_id: bool | None = None
    """Whether the properties `originalMessageId` and `originalSource` identify a resent message. None ignores them and
    logs a warning once; False ignores them silently."""
    publishes: Sequence[Destination] = ()
    """The destinations that the handler may publish to."""
    effects: Sequence[Effect] = ()
    """The handler's external calls. They need an `InboxMarker`, and each delivery commits separately."""
    claims: Claims = _CLAIMS
    """Lease settings for messages with effects."""
    versions: Versions | None = None
    """If set, a message older than the last applied version is `Stale`."""
    line: Line | None = None
    """For sessions: what happens to later messages after a rejection."""
    traceparent: Callable[[Delivery], str | None] = producers_trace
    """Returns the W3C trace context for outgoing messages. Defaults to the producer's."""
    max_body_bytes: int = _MAX_BODY_BYTES
    """Larger bodies are rejected before parsing."""
    holding: Holding = field(default_factory=Holding)
    """The limits for retrying a failing message."""
    stream: bool = False
    """Whether deliveries come from an event hub, where one failing event stops its whole hub partition."""
    timeout: timedelta | float | None = None
    """The longest time for one run of the handler, as a `timedelta` or in seconds."""
    invocation_limit: float | None = None
    """Seconds from the start of an invocation until its handlers are cancelled."""
    counts_crashes: bool = False
    """Whether redelivered messages are recorded in the store while they run, to find one that kills the worker."""
    transient: ExceptionTypes = ()
    """Exception types of the handler that mean "retry later", like `TransientFailure`."""
    dispatch: Callable[[Sequence[Unsent]], None] | None = None
    """Receives the outgoing messages of each commit: `OutboxRelay.dispatch`. Must not block or raise."""
    check_first: bool = False
    """Whether to read the marker before every handler run, at the cost of one more round trip for a new message."""
    cache: CompletedMarkers | None = None
    """Completed markers kept in the process, or None."""
    duplicate_rate: DuplicateRate = field(default_factory=DuplicateRate, repr=False, compare=False)
    """Makes the consumer read the marker first during a run of duplicates."""
    mistakes: Mistakes = field(default_factory=Mistakes, repr=False, compare=False)
    """Receives likely mistakes. With `Mistakes(strict=True)`, they are errors instead of warnings."""
    clock: Clock = field(default_factory=SystemClock)
    """The source of time."""
    hook: Hook = silent
    """Receives telemetry events."""
    random: Callable[[], float] = random.random
    """Returns a uniform random number in [0, 1), which adds jitter to retries."""
    threads: HandlerThreads | None = field(default=None, repr=False, compare=False)
    """The decorators set this if `handler` calls a `def` function in a thread."""
    routing: Routing | None = field(default=None, repr=False, compare=False)
    """The decorators set this if the type of a message decides which handler takes it, if any."""
    crashes: Crashes | None = field(init=False, repr=False, compare=False)
    _views: dict[Route, "IdempotentConsumer[M]"] = field(init=False, repr=False, compare=False, default_factory=dict)
    _retries: Retries = field(init=False, repr=False, compare=False)
    _turns: Turns = field(init=False, repr=False, compare=False, default_factory=Turns)
    _sessions: Sessions[M] | None = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not self.name:
            raise ValueError("A consumer needs a name, which is part of every key.")
        if self.effects and not isinstance(self.placement, InboxMarker):
            raise ValueError(f"{self.name} has effects, which need a marker before the entity exists. Use InboxMarker.")
        if len({effect.name for effect in self.effects}) < len(self.effects):
            raise ValueError(f"{self.name} declares two effects with the same name. Rename one.")
        if self.versions and not (callable(self.versions.of) and callable(self.versions.entity)):
            raise ValueError(f"{self.name} needs functions in Versions(...). Only the on_* decorators accept names.")
        check_transient(self.transient)
        check_timeout(self.timeout)
        crashes = Crashes(self.name, self.store, self.clock, self.hook) if self.counts_crashes else None
        object.__setattr__(self, "crashes", crashes)
        object.__setattr__(self, "_sessions", Sessions(self, self.line) if self.line else None)
        object.__setattr__(self, "_retries", Retries(self, may_overtake=not self.effects))

    @property
    def is_timed(self) -> bool:
        return self.timeout is not None or self.invocation_limit is not None

    @property
    def compares_subjects(self) -> bool:
        return self.meaning is nothing_else

    @property
    def defines_copies(self) -> bool:
        """Whether the consumer has its own rule for which messages are copies of each other."""
        return self.identity is not message_id or self.fingerprint is not None

    def for_delivery(self, delivery: Delivery) -> "IdempotentConsumer[M]":
        """Return the consumer with the functions and options of the delivery's handler. Raises like `Routing.route`."""
        return self.for_route(self.routing.route(delivery)) if self.routing else self

    def for_route(self, route: Route) -> "IdempotentConsumer[M]":
        if not route.values:
            return self
        if route not in self._views:
            # A copy of the consumer may have replaced its handler and effects, or removed its versions.
            names = {effect.name for effect in route.values["effects"]}
            derived = {
                "handler": partial(_choosing, route.values["handler"], self.handler),
                "effects": tuple(effect for effect in self.effects if effect.name in names),
                "versions": self.versions and route.values["versions"],
            }
            self._views[route] = Route(route.subjects, {**route.values, **derived}).applied_to(self)
        return self._views[route]

    def as_keyed(self, delivery: Delivery) -> Delivery:
        """Return the delivery with the source that appears in its key."""
        return self.renamed(delivery) if self.renamed else delivery

    async def consume(
        self, delivery: Delivery, *, patience: float = _PATIENCE, started: float | None = None
    ) -> Outcome:
        """Process a delivery with an effectively-once result.

        `patience` is the retry budget in seconds; keep the message locked for that long. When it runs out, the
        `TransientFailure` or unexpected exception is raised, and the message must be redelivered. `Rejected` and `Busy`
        are returned, not raised: do not acknowledge them as processed. `started` is when the invocation began on the
        clock's monotonic scale, if that was before this call.
        """
        (outcome,) = await self._process([delivery], patience, None, started)
        return outcome

    async def consume_all(
        self, deliveries: Sequence[Delivery], *, patience: float = _PATIENCE, queue: QueueLimits | None = None
    ) -> list[Outcome]:
        """Process a batch, and return the outcomes that `consume` would give one by one.

        Deliveries of one partition share commits and keep their order. Partitions run concurrently. Raises like
        `consume`, after all partitions have finished; committed deliveries are duplicates on the retry. A caller that
        passes `queue` must also handle `Released`.
        """
        return await self._process(deliveries, patience, queue, None)

    async def _process(
        self, deliveries: Sequence[Delivery], patience: float, queue: QueueLimits | None, started: float | None
    ) -> list[Outcome]:
        trusted, deadlines = self.trust_original_message_id, deadlines_of(self, patience, started)
        states = [DeliveryState(self.as_keyed(identified(each, self.name, trusted)), each) for each in deliveries]
        if self.line or (self.versions and self.versions.strict):
            queue = None  # a message that waits for an earlier one would use up its deliveries

        async def run(some: Sequence[DeliveryState]) -> None:
            invocation = Invocation(self, self._turns, deadlines)
            await self._retries.run(some, invocation.try_once, deadlines.retries, queue)
            await invocation.release_claims()

        with reporting(states, self.name, self.clock, self.hook):
            await (self._sessions.run(states, run, deadlines.retries) if self._sessions else run(states))
        return [state.result() for state in states]
