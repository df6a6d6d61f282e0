"""One consumer: what it declares, and how it hands deliveries over. The flow itself is `flow/one.py`."""

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from .clock import Clock, SystemClock
from .errors import Contended, Rejection, Superseded
from .flow import many, one
from .flow.admission import Admission
from .flow.course import Course, Underway
from .flow.duplicate_rate import DuplicateRate
from .flow.exceptions import ExceptionTypes, check_transient
from .flow.failures import Failures
from .flow.holding import Holding, hold
from .flow.intake import Intake
from .flow.missing import Sessions
from .flow.parts import Handler
from .flow.patience import Patience
from .flow.together import Together
from .hooks import Hook, silent
from .identity.delivery import Delivery, Property
from .outcome import Outcome
from .proof.cache import CompletedMarkers
from .proof.placement import InboxMarker, Placement
from .store import Store
from .work.effects import Claims, Effect
from .work.lines import Line
from .work.origin import producers_trace
from .work.outbox import Destination
from .work.outbox_documents import Unsent
from .work.versions import Versions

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
    """One consumer: what it reads, where its documents live, what it does, and how its markers are kept.

    What `parse`, `partition`, `identity` and the placement find unusable is the message's fault and ends as `Rejected`,
    whether they raise a `Rejection` or return nothing usable. Any other exception of theirs or of the handler is a
    programming error, and is held as `holding` says.
    """

    name: str
    """Part of every key: renaming a consumer makes it process everything anew."""
    parse: Callable[[Delivery], M]
    """Turns a delivery into the handler's message. Raises a `Rejection` for what it cannot read."""
    partition: Callable[[Delivery], object]
    """The partition, from what identifies the message, so that every copy meets its marker. A non-empty text, or the
    message is rejected."""
    handler: Handler[M]
    """The business."""
    store: Store
    """Where documents and markers are committed together."""
    placement: Placement
    """Where the marker lives: `InboxMarker` or `EntityAsMarker`."""
    identity: Callable[[Delivery], object] = message_id
    """What the producer repeats on every copy: one part or a tuple of them. Any part missing is no key."""
    meaning: Callable[[Delivery], Sequence[Property]] = nothing_else
    """What the message says beside its body and is compared with it, such as its subject or a property."""
    fingerprint: Callable[[Delivery], bytes] | None = None
    """The part of the body in which copies must agree: `Ignore(...)`, `Include(...)` or a function. None is all."""
    legacy_markers: bool = True
    """Whether to spend a read on a message that an earlier release gave another key. Turn off once those expired."""
    publishes: Sequence[Destination] = ()
    """Where its handler may publish messages to."""
    effects: Sequence[Effect] = ()
    """What its messages cause outside the database. Only with an `InboxMarker`; its deliveries share no commits."""
    claims: Claims = _CLAIMS
    """How messages with effects are claimed."""
    versions: Versions | None = None
    """How newer messages are told from older ones, which are `Stale`; None where a message says nothing of it."""
    line: Line | None = None
    """What becomes of those behind a message that was refused; None where none builds on another. For consumers whose
    broker delivers one message of a partition at a time, as with sessions."""
    traceparent: Callable[[Delivery], str | None] = producers_trace
    """The trace that the handler runs in, for what it publishes (W3C, "Trace Context"): the producer's, unless somebody
    knows of a span of our own."""
    max_body_bytes: int = _MAX_BODY_BYTES
    """Larger bodies are rejected unread."""
    holding: Holding = field(default_factory=Holding)
    """How programming errors are held."""
    transient: ExceptionTypes = ()
    """Exception types of the handler that mean "retry later", like `TransientFailure`."""
    dispatch: Callable[[Sequence[Unsent]], None] | None = None
    """Receives the outgoing messages of each commit: `OutboxRelay.dispatch`. Must not block or raise."""
    cache: CompletedMarkers | None = None
    """Completed markers kept in the process, or None."""
    duplicate_rate: DuplicateRate = field(default_factory=DuplicateRate, repr=False, compare=False)
    """Makes the consumer read the marker first during a run of duplicates."""
    clock: Clock = field(default_factory=SystemClock)
    """Time and waiting."""
    hook: Hook = silent
    """Told what happens."""
    random: Callable[[], float] = random.random
    """Uniform in [0, 1): jitter."""
    _failures: Failures = field(init=False, repr=False, compare=False)
    _sessions: Sessions[M] | None = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not self.name:
            raise ValueError("A consumer has a name: it is part of every key.")
        if self.effects and not isinstance(self.placement, InboxMarker):
            raise ValueError(
                f"{self.name} has effects: its markers are claimed before there is an entity to carry them."
            )
        if len({effect.name for effect in self.effects}) < len(self.effects):
            raise ValueError(f"{self.name} declares two effects of one name.")
        check_transient(self.transient)
        object.__setattr__(self, "_sessions", Sessions(self, self.line) if self.line else None)
        object.__setattr__(self, "_failures", Failures(self.clock))

    async def consume(self, delivery: Delivery, *, patience: float = _PATIENCE) -> Outcome:
        """Process a delivery with an effectively-once result.

        `patience`: seconds for which a transient failure may be waited out, or a programming error tried again, inside
        this call; the caller keeps the message locked that long. Raises `TransientFailure` when that was not enough,
        and the programming error: both mean "deliver again". Every other end is an `Outcome`, also `Rejected`: the
        caller must not acknowledge that one as if it were done.
        """
        course = Course(delivery)
        await self._see_through((course,), patience)
        return course.result()

    async def consume_all(self, deliveries: Sequence[Delivery], *, patience: float = _PATIENCE) -> list[Outcome]:
        """Process many deliveries; the outcomes are in their order, and are what `consume` would give one by one.

        Deliveries of one partition share commits and keep their order; partitions run side by side. Raises as `consume`
        does, when all deliveries have come to an end: what is done by then is done, and is a duplicate next time.
        """
        courses = [Course(delivery) for delivery in deliveries]
        await self._see_through(courses, patience)
        return [course.result() for course in courses]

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
