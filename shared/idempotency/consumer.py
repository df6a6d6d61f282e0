"""One consumer: what it declares, and how it hands deliveries over. The flow itself is `flow/one.py`."""

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from . import committer as many
from . import pipeline as one
from .clock import Clock, SystemClock
from .config import Handler
from .delivery_state import Course, Underway
from .documents.shared_reads import Together
from .effects.declaration import Claims, Effect
from .errors import Contended, Rejection, Superseded
from .hooks import Hook, silent
from .identity.delivery import Delivery, Property
from .identity.identification import Admission
from .identity.identified_message import Intake
from .identity.resend import identified
from .markers.cache import CompletedMarkers
from .markers.duplicate_rate import DuplicateRate
from .markers.placement import InboxMarker, Placement
from .ordering.session_gaps import Sessions
from .ordering.sessions import Line
from .ordering.versions import Versions
from .outbox.messages import Destination
from .outbox.origin import producers_trace
from .outbox.stored_messages import Unsent
from .outcome import Outcome
from .retries.backoff import Patience
from .retries.classification import ExceptionTypes, check_transient
from .retries.history import Failures
from .retries.loop import hold
from .retries.policy import Holding
from .store import Store

_MAX_BODY_BYTES = 1024 * 1024
"""The largest event of Event Hubs Standard (Microsoft Learn, "Event Hubs quotas"); a queue of Service Bus Standard
takes a quarter of it ("Service Bus quotas")."""
_PATIENCE = 30.0
"""Seconds that every caller has: half the minute for which Service Bus locks a message by default, never renewed
(Microsoft Learn, "Message transfers, locks, and settlement"). Without any, an outage would burn ten deliveries within
seconds. Whoever keeps a message locked for longer says so."""

_CLAIMS = Claims()


def message_id(delivery: Delivery) -> object:
    """The default identity: the producer's message id."""
    return delivery.message_id


def nothing_else(delivery: Delivery) -> Sequence[Property]:  # noqa: ARG001 - the signature of a declaration
    """The default of what is meant beside the body: nothing that the transport does not tell."""
    return ()


@dataclass(frozen=True, slots=True, kw_only=True)
class IdempotentConsumer[M]:
    """Processes deliveries with an effectively-once result. The decorators build one for each handler.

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
    identity: Callable[[Delivery], object] = message_id
    """Returns the id that the producer repeats on every copy, or a tuple of parts. All parts are required."""
    meaning: Callable[[Delivery], Sequence[Property]] = nothing_else
    """Returns values to fingerprint in addition to the body, such as the subject."""
    fingerprint: Callable[[Delivery], bytes] | None = None
    """The part of the body in which copies must agree: `Ignore(...)`, `Include(...)` or a function. None is all."""
    legacy_markers: bool = True
    """Whether to spend a read on a message that an earlier release gave another key. Turn off once those expired."""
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
    """The retry policy for unexpected exceptions."""
    transient: ExceptionTypes = ()
    """Exception types of the handler that mean "retry later", like `TransientFailure`."""
    dispatch: Callable[[Sequence[Unsent]], None] | None = None
    """Receives the outgoing messages of each commit: `OutboxRelay.dispatch`. Must not block or raise."""
    cache: CompletedMarkers | None = None
    """Completed markers kept in the process, or None."""
    duplicate_rate: DuplicateRate = field(default_factory=DuplicateRate, repr=False, compare=False)
    """Makes the consumer read the marker first during a run of duplicates."""
    clock: Clock = field(default_factory=SystemClock)
    """The source of time."""
    hook: Hook = silent
    """Receives telemetry events."""
    random: Callable[[], float] = random.random
    """Uniform in [0, 1): jitter."""
    _failures: Failures = field(init=False, repr=False, compare=False)
    _sessions: Sessions[M] | None = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not self.name:
            raise ValueError("A consumer needs a name, which is part of every key.")
        if self.effects and not isinstance(self.placement, InboxMarker):
            raise ValueError(f"{self.name} has effects, which need a marker before the entity exists. Use InboxMarker.")
        if len({effect.name for effect in self.effects}) < len(self.effects):
            raise ValueError(f"{self.name} declares two effects with the same name. Rename one.")
        check_transient(self.transient)
        object.__setattr__(self, "_sessions", Sessions(self, self.line) if self.line else None)
        object.__setattr__(self, "_failures", Failures(self.clock))

    async def consume(self, delivery: Delivery, *, patience: float = _PATIENCE) -> Outcome:
        """Process a delivery with an effectively-once result.

        `patience` is the retry budget in seconds; keep the message locked for that long. When it runs out, the
        `TransientFailure` or unexpected exception is raised, and the message must be redelivered. `Rejected` and `Busy`
        are returned, not raised: do not acknowledge them as processed.
        """
        course = self._course(delivery)
        await self._see_through((course,), patience)
        return course.result()

    async def consume_all(self, deliveries: Sequence[Delivery], *, patience: float = _PATIENCE) -> list[Outcome]:
        """Process a batch, and return the outcomes that `consume` would give one by one.

        Deliveries of one partition share commits and keep their order. Partitions run concurrently. Raises like
        `consume`, after all partitions have finished; committed deliveries are duplicates on the retry.
        """
        courses = [self._course(delivery) for delivery in deliveries]
        await self._see_through(courses, patience)
        return [course.result() for course in courses]

    def _course(self, delivery: Delivery) -> Course:
        return Course(identified(delivery, self.name, self.trust_original_message_id), received=delivery)

    async def _see_through(self, courses: Sequence[Course], patience: float) -> None:
        """Run deliveries to their ends, and tell them."""
        started = self.clock.monotonic()
        deadline = started + patience

        async def run(some: Sequence[Course]) -> None:
            settle = partial(self._settle_one if len(some) == 1 else self._settle_many, deadline=deadline)
            left = deadline - self.clock.monotonic()
            await hold(self, self.holding, self._failures, some, settle, left, probe=not self.effects)

        try:
            await (self._sessions.run(courses, run, deadline) if self._sessions else run(courses))
        except asyncio.CancelledError as error:  # may come before a delivery is taken in, and is its end all the same
            for course in courses:
                course.error = course.error or error
            raise
        finally:
            seconds = self.clock.monotonic() - started
            for course in courses:
                self.hook(course.ended(self.name, seconds))

    async def _settle_one(self, courses: Sequence[Course], deadline: float) -> None:
        (course,) = courses
        if intake := await self._take_in(course, Admission(self, deadline)):
            try:
                course.outcome = await one.settle(self, intake, Patience(deadline, self.clock, self.random))
            except (Rejection, Superseded, Contended) as refusal:
                course.refused(refusal)
            except BaseException as error:  # noqa: BLE001 - kept with its delivery, which is told of first
                course.error = error

    async def _settle_many(self, courses: Sequence[Course], deadline: float) -> None:
        admission = Admission(self, deadline)
        taken = [(course, intake) for course in courses if (intake := await self._take_in(course, admission))]
        side_by_side = self if self.effects else replace(self, store=Together(self.store))
        await many.settle_all(side_by_side, [Underway(course, intake) for course, intake in taken], deadline)

    @staticmethod
    async def _take_in(course: Course, admission: Admission[M]) -> Intake | None:
        """Decide what a delivery is; None when that already is its end."""
        try:
            return await admission.admit(course)
        except Rejection as rejection:
            course.refused(rejection)
        except Exception as error:  # noqa: BLE001 - a programming error, raised when the others are done
            course.error = error
        return None
