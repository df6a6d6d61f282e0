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
from ..delivery_state import DeliveryState, reporting
from ..documents.ids import document_id
from ..errors import CommitConflict, Doubtful, IdentityMismatch, Malformed, TooLarge, TransientFailure
from ..hooks import Hook, silent
from ..identity.delivery import Delivery
from ..identity.named import named_partition
from ..identity.resend import identified
from ..outcome import Outcome, Processed, Stale
from ..retries.backoff import Backoff
from ..retries.loop import Retries
from ..retries.policy import Holding, QueueLimits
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

    tracked: DeliveryState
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
    """The limits for retrying a failing event."""
    stream: bool = False
    """Whether deliveries come from an event hub, where one failing event stops its whole hub partition."""
    clock: Clock = field(default_factory=SystemClock)
    """The source of time."""
    hook: Hook = silent
    """Receives telemetry events."""
    random: Callable[[], float] = random.random
    """Uniform in [0, 1): jitter."""
    _retries: Retries = field(init=False, repr=False, compare=False)
    _known: OrderedDict[_Place, _Known] = field(init=False, repr=False, compare=False, default_factory=OrderedDict)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_retries", Retries(self))

    async def consume_all(
        self, deliveries: Sequence[Delivery], *, patience: float = 30.0, queue: QueueLimits | None = None
    ) -> list[Outcome]:
        """Write each entity's newest state, whatever the order. Raises like `IdempotentConsumer.consume_all`."""
        trusted, deadline = self.trust_original_message_id, self.clock.monotonic() + patience
        progress = [DeliveryState(identified(each, self.name, trusted), each) for each in deliveries]
        with reporting(progress, self.name, self.clock, self.hook):
            await self._retries.run(progress, partial(self._settle, deadline=deadline), deadline, queue)
        return [tracked.result() for tracked in progress]

    async def _settle(self, progress: Sequence[DeliveryState], deadline: float) -> None:
        by_place: dict[_Place, list[_Candidate]] = {}
        for candidate in filter(None, map(self._read, progress)):
            by_place.setdefault(candidate.place, []).append(candidate)
        at_once = asyncio.Semaphore(_AT_ONCE)

        async def write(candidates: Sequence[_Candidate]) -> None:
            async with at_once:
                await self._keep_newest(candidates, Backoff(deadline, self.clock, self.random))

        await asyncio.gather(*map(write, by_place.values()))

    async def _keep_newest(self, candidates: Sequence[_Candidate], backoff: Backoff) -> None:
        """Write the newest state that can be stored. The older ones are stale only once that has succeeded."""
        ranked = sorted(candidates, key=lambda candidate: -candidate.state.order)
        for position, candidate in enumerate(ranked):
            try:
                candidate.tracked.outcome = await self._keep(candidate, backoff)
            except TransientFailure as failure:
                for waiting in ranked[position:]:
                    waiting.tracked.error = failure
                return
            except Exception as error:  # noqa: BLE001 - kept, and raised when the others are done
                candidate.tracked.fail(error)
            else:
                for older in ranked[position + 1 :]:
                    older.tracked.outcome = _not_newer(older.state, candidate.state.order)
                return

    def _read(self, tracked: DeliveryState) -> _Candidate | None:
        """What an event says; None when that already is its end."""
        delivery = tracked.delivery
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
            return _Candidate(tracked, (partition, document_id(state.document["id"])), state)
        except Exception as error:  # noqa: BLE001 - it fails only this event
            tracked.fail(error)
        return None

    async def _keep(self, candidate: _Candidate, backoff: Backoff) -> Outcome:
        """Write the state unless what is there is as new. Who writes at the same time is found out by the etag."""
        place, state = candidate.place, candidate.state
        known = self._known.get(place)
        if known and known.order >= state.order:  # the document may have been deleted or restored since
            known = await self._look(place, None, backoff)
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
                known = await self._look(place, conflict.bookmark, backoff)
            except TransientFailure as failure:
                in_doubt = in_doubt or isinstance(failure, Doubtful)
                await self.clock.sleep(backoff.delay_after(failure))
                known = await self._look(place, None, backoff) if in_doubt else known

    async def _look(self, place: _Place, bookmark: str | None, backoff: Backoff) -> _Known | None:
        """What is stored now. Raises `IdentityMismatch` for a document that has no version."""
        while True:
            try:
                bookmark = bookmark or await latest_bookmark(self.store, place[0])
                document = await self.store.read(*place, bookmark=bookmark)
                break
            except TransientFailure as failure:
                await self.clock.sleep(backoff.delay_after(failure))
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
