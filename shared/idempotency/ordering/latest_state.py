"""For events that carry a whole state: the newest is kept, whatever comes twice or late. No marker, one write.

An event such as "the price is now 12.50" says all there is to say. Whoever keeps it with its version needs no proof
that it was processed: what is there is as new or newer.
"""

import asyncio
import random
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial

from ..clock import Clock, SystemClock
from ..delivery_state import Course
from ..documents.ids import document_id
from ..errors import CommitConflict, Doubtful, IdentityMismatch, Malformed, Rejection, TooLarge, TransientFailure
from ..hooks import Hook, silent
from ..identity.delivery import Delivery
from ..identity.named import named_partition
from ..identity.resend import identified
from ..outcome import Outcome, Processed, Stale
from ..retries.backoff import Patience
from ..retries.history import Failures
from ..retries.loop import hold
from ..retries.policy import Holding
from ..serialization import to_json
from ..store import Body, Create, Replace, Store
from ..store_features import latest_bookmark
from .version_numbers import VERSION, version_fields, version_number

_AT_ONCE = 8
"""Documents written side by side, as many as partitions of a batch elsewhere."""
_REMEMBERED = 10_000
"""Documents of which version and etag are kept in the process: their next write needs no look."""


@dataclass(frozen=True, slots=True)
class State:
    """An entity's complete state and its version."""

    document: Body
    """The whole document, with its `id`. The library adds `version`."""
    version: int | datetime
    """Increases with every change: an integer, or a timezone-aware time from a single clock."""

    @property
    def order(self) -> int:
        """The stored version. A time becomes microseconds since 1970, which a double holds exactly until 2255."""
        if isinstance(self.version, datetime):
            return round(self.version.astimezone(UTC).timestamp() * 1_000_000)
        if (number := version_number(self.version)) is None:
            raise Malformed("The version must be a whole number of up to 64 bits or a datetime. Scale fractions up.")
        return number


type _Place = tuple[str, str]
"""A partition, and the id of a document."""


@dataclass(slots=True)
class _Candidate:
    """An event that may be the newest of its document."""

    course: Course
    place: _Place
    state: State


@dataclass(frozen=True, slots=True)
class _Known:
    """What is known to be stored."""

    order: float
    """An int, unless an earlier release stored a fraction."""
    etag: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LatestStateConsumer[M]:
    """Keeps each entity's newest state, without markers.

    The outcome is `Processed` if the state was written, `Stale` if it was not newer, or `Rejected`.
    """

    name: str
    """The name in telemetry and operator commands."""
    parse: Callable[[Delivery], M]
    """Converts a delivery to a message. Raises a `Rejection` if it is invalid."""
    partition: Callable[[Delivery], object]
    """Returns the partition key value. An empty one rejects the event."""
    state: Callable[[M], State]
    """Extracts the state from a message."""
    store: Store
    """Where the documents are."""
    max_body_bytes: int = 64 * 1024
    """Larger bodies are rejected before parsing."""
    trust_original_message_id: bool | None = None
    """Whether the properties `originalMessageId` and `originalSource` identify a resent message. None ignores them and
    logs a warning once; False ignores them silently."""
    holding: Holding = field(default_factory=Holding)
    """The retry policy for unexpected exceptions."""
    clock: Clock = field(default_factory=SystemClock)
    """The source of time."""
    hook: Hook = silent
    """Receives telemetry events."""
    random: Callable[[], float] = random.random
    """Uniform in [0, 1): jitter."""
    _failures: Failures = field(init=False, repr=False, compare=False)
    _known: OrderedDict[_Place, _Known] = field(init=False, repr=False, compare=False, default_factory=OrderedDict)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_failures", Failures(self.clock))

    async def consume_all(self, deliveries: Sequence[Delivery], *, patience: float = 30.0) -> list[Outcome]:
        """Write each entity's newest state, whatever the order. Raises like `IdempotentConsumer.consume_all`."""
        trusted = self.trust_original_message_id
        courses = [Course(identified(delivery, self.name, trusted), received=delivery) for delivery in deliveries]
        started = self.clock.monotonic()
        try:
            run = partial(self._settle, deadline=started + patience)
            await hold(self, self.holding, self._failures, courses, run, patience)
        finally:
            for course in courses:
                self.hook(course.ended(self.name, self.clock.monotonic() - started))
        return [course.result() for course in courses]

    async def _settle(self, courses: Sequence[Course], deadline: float) -> None:
        by_place: dict[_Place, list[_Candidate]] = {}
        for candidate in filter(None, map(self._read, courses)):
            by_place.setdefault(candidate.place, []).append(candidate)
        at_once = asyncio.Semaphore(_AT_ONCE)

        async def write(candidates: Sequence[_Candidate]) -> None:
            async with at_once:
                await self._keep_newest(candidates, Patience(deadline, self.clock, self.random))

        await asyncio.gather(*map(write, by_place.values()))

    async def _keep_newest(self, candidates: Sequence[_Candidate], patience: Patience) -> None:
        """Write the newest state that can be stored. The older ones are stale only once that has succeeded."""
        ranked = sorted(candidates, key=lambda candidate: -candidate.state.order)
        for position, candidate in enumerate(ranked):
            try:
                candidate.course.outcome = await self._keep(candidate, patience)
            except Rejection as refusal:
                candidate.course.refused(refusal)
            except TransientFailure as failure:
                for waiting in ranked[position:]:
                    waiting.course.error = failure
                return
            except Exception as error:  # noqa: BLE001 - kept, and raised when the others are done
                candidate.course.error = error
            else:
                for older in ranked[position + 1 :]:
                    older.course.outcome = _not_newer(older.state, candidate.state.order)
                return

    def _read(self, course: Course) -> _Candidate | None:
        """What an event says; None when that already is its end."""
        delivery = course.delivery
        try:
            if delivery.rejection:
                raise delivery.rejection
            if len(delivery.body) > self.max_body_bytes:
                raise TooLarge(
                    f"The body has {len(delivery.body)} bytes; {self.name} accepts at most {self.max_body_bytes}."
                )
            partition = named_partition(self.partition(delivery), self.store)
            state = self.state(self.parse(delivery))
            state = State(to_json(state.document), state.order)
            return _Candidate(course, (partition, document_id(state.document["id"])), state)
        except Rejection as refusal:
            course.refused(refusal)
        except Exception as error:  # noqa: BLE001 - a programming error, raised when the others are done
            course.error = error
        return None

    async def _keep(self, candidate: _Candidate, patience: Patience) -> Outcome:
        """Write the state unless what is there is as new. Who writes at the same time is found out by the etag."""
        place, state = candidate.place, candidate.state
        known = self._known.get(place)
        if known and known.order >= state.order:  # the document may have been deleted or restored since
            known = await self._look(place, None, patience)
        in_doubt = False
        while True:
            if known and known.order >= state.order:
                return Processed(None) if in_doubt and known.order == state.order else _not_newer(state, known.order)
            body = {**state.document, **version_fields(state.order)}
            write = Replace(place[1], body, known.etag) if known else Create(place[1], body)
            try:
                if etags := await self.store.commit(place[0], [write]):  # a custom store may return none
                    self._remember(place, _Known(state.order, etags[0]))
                return Processed(None)
            except CommitConflict as conflict:
                known = await self._look(place, conflict.bookmark, patience)
            except TransientFailure as failure:
                in_doubt = in_doubt or isinstance(failure, Doubtful)
                await self.clock.sleep(patience.delay_after(failure))
                known = await self._look(place, None, patience) if in_doubt else known

    async def _look(self, place: _Place, bookmark: str | None, patience: Patience) -> _Known | None:
        """What is stored now. Raises `IdentityMismatch` for a document that has no version."""
        while True:
            try:
                bookmark = bookmark or await latest_bookmark(self.store, place[0])
                document = await self.store.read(*place, bookmark=bookmark)
                break
            except TransientFailure as failure:
                await self.clock.sleep(patience.delay_after(failure))
        if document is None:
            return None
        stored = document.body.get(VERSION)
        order = stored if isinstance(stored, float) else version_number(stored)
        if order is None:
            raise IdentityMismatch(
                f"Document {place[1]} exists but has no version. Add one, or use another document id."
            )
        self._remember(place, _Known(order, document.etag))
        return self._known[place]

    def _remember(self, place: _Place, known: _Known) -> None:
        self._known[place] = known
        self._known.move_to_end(place)
        if len(self._known) > _REMEMBERED:
            self._known.popitem(last=False)


def _not_newer(state: State, stored: float) -> Stale:
    return Stale(f"Version {state.order} is not newer than {stored}.")
