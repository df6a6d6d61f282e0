"""One worker process: real consumers whose store calls and sleeps wait for the schedule, a clock, a cache."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from shared.idempotency import (
    Busy,
    CompletedMarkers,
    Delivery,
    DeliveryEnded,
    Document,
    Done,
    Effect,
    EntityAsMarker,
    Event,
    IdempotentConsumer,
    InboxMarker,
    Malformed,
    Marker,
    Operation,
    Outcome,
    Place,
    Refused,
    RetentionWindow,
    Retrying,
    State,
    Superseded,
    UnitOfWork,
    Unsent,
    Versions,
)
from shared.idempotency.database.store import Traits
from tests.support.consumers import build_consumer, latest_state_consumer

from . import steps
from .broker import Copy
from .database import Outage, Time
from .plan import WINDOW, Consumer, Message, Provider, version_of

READS_BEHIND = 8
"""For how many reads a lagging replica stays behind."""


@dataclass(eq=False, slots=True)
class Call:
    """One call of a consumer, for one copy or several."""

    process: "Process"
    copies: list[Copy]
    deliveries: list[Delivery]
    number: int
    """The handler puts this into its result, so that a marker names its call even if another task commits it."""
    started: float
    ends: dict[int, DeliveryEnded] = field(default_factory=dict)
    """What the hook was told, by the delivery's position."""
    outcomes: Sequence[Outcome] = ()
    """What was returned."""
    error: BaseException | None = None
    """What was raised."""
    is_cancelled: bool = False
    is_running: bool = True
    """Whether the consumer has yet to return or raise."""
    read: dict[Copy, dict[str, list[str] | None]] = field(default_factory=dict)
    """The tags that the last run of each copy's handler read, by document."""
    released: dict[Copy, Exception] = field(default_factory=dict)
    """The copies that the hook reported as released, with their failures."""
    was_busy: bool = False
    """Whether the process had half of its slots in use at some time during the call."""
    lock_lost: bool = False
    """Whether its copies are on their way again: what becomes of the call settles nothing."""
    seen: dict[str, int] = field(default_factory=dict)
    """By partition: the latest position of its past that a read of this call has shown."""
    refused_at: dict[Copy, int] = field(default_factory=dict)
    """What had been seen of its partition when the message was refused or failed."""
    task: asyncio.Task[None] | None = None
    """What runs it."""

    @property
    def consumer(self) -> Consumer:
        return self.copies[0].consumer

    def __str__(self) -> str:
        return f"{self.process} with {', '.join(map(str, self.copies))}"


@dataclass(eq=False, slots=True)
class Point:
    """Where a call waits for the schedule."""

    kind: str
    """`read`, `bookmark`, `claimed`, `commit`, `sleep`, `hang`, `charge`, `ask` or `settle`."""
    call: Call
    future: asyncio.Future[Any]
    partition: str = ""
    ids: Sequence[str] = ()
    """Of a read."""
    operations: Sequence[Operation] = ()
    """Of a commit."""
    bookmark: str | None = None
    until: float = 0.0
    """Of a sleep: the second of the world at which it is over."""
    order: str = ""
    """Of a charge: what is charged for. Its key is the only id."""
    between: tuple[datetime, datetime] | None = None
    """Of a look for claims."""
    since: float = 0.0
    """Second of the world at which it began to wait."""

    def __str__(self) -> str:
        what = [f"{type(each).__name__} {each.id}" for each in self.operations] or list(self.ids)
        return f"{self.kind} {self.partition} {', '.join(what)} by {self.call}".replace("  ", " ")


CALL: ContextVar[Call] = ContextVar("call")
"""The call that a store call, a sleep or a handler belongs to."""
type Wait = Callable[[Point], None]


class Remembered(CompletedMarkers):
    """A cache that tells what became of what was asked."""

    def __init__(self, capacity: int, told: Counter[str]) -> None:
        super().__init__(capacity, timedelta(seconds=WINDOW))
        self._told = told
        self._once: set[Any] = set()

    def recall(self, partition: str, key: str, now: datetime) -> Marker | None:
        found = super().recall(partition, key, now)
        if found or (partition, key) in self._once:
            self._told["cache: recalled" if found else "cache: evicted"] += 1
        return found

    def remember(self, partition: str, marker: Marker, written_at: datetime | None = None) -> None:
        super().remember(partition, marker, written_at)
        self._once.add((partition, marker.key))


async def _always_current(_partition: str) -> None:
    """Return no bookmark, as a store does whose reads are never stale."""


class Process:
    """The store, the clock and the hook of its consumers. A crash leaves nothing of it."""

    partition_property = "partition"
    traits = Traits()

    def __init__(
        self, number: int, skew: float, time: Time, wait: Wait, told: Counter[str], provider: Provider | None = None
    ) -> None:
        self.number, self.skew = number, skew
        self._provider = provider
        self.calls: list[Call] = []
        self.seen: dict[str, int] = {}
        """By partition: the position of its past that later reads do not go behind."""
        self.behind: dict[str, tuple[int, int]] = {}
        """By partition: where its replica stands, and for how many reads more."""
        self.failing_since: dict[tuple[Consumer, Message], float] = {}
        """The start of the first call in which a message failed for a reason other than a database outage."""
        self._time = time
        self._wait = wait
        self._told = told
        self._consumers: dict[str, IdempotentConsumer[Any]] = {}
        self._cache: CompletedMarkers | None = None
        self.dead = False
        self.on_run: Callable[[Call, Copy], None] = lambda call, copy: None
        """Is called before each run of a handler."""
        self.latest_bookmark: Callable[[str], Awaitable[str | None]] = _always_current
        self.dispatch: Callable[[Sequence[Unsent]], None] | None = None

    def die(self) -> None:
        """Nothing of it reaches the world any more. Its tasks end where they stand, as soon as the loop runs."""
        self.dead = True
        for call in self.calls:
            if call.task:
                call.task.cancel()

    def __str__(self) -> str:
        return f"process {self.number}"

    def consumer(self, declared: Consumer) -> IdempotentConsumer[Any]:
        """The consumer as this process runs it."""
        if declared.name not in self._consumers:
            self._consumers[declared.name] = (self._build_latest if declared.latest else self._build)(declared)
        return self._consumers[declared.name]

    def _build(self, declared: Consumer) -> IdempotentConsumer[Any]:
        cache = None
        if declared.cache:
            cache = self._cache if declared.shared_cache else None
            cache = cache or Remembered(declared.cache, self._told)
            self._cache = cache

        def entity_of(delivery: Delivery) -> str | None:
            return declared.entity(str(delivery.message_id))

        return build_consumer(
            name=declared.name,
            parse=self._parse,
            partition=lambda delivery: delivery.partition_key,
            handler=self._handle,
            publishes=(steps.DESTINATION,),
            dispatch=self.dispatch,
            effects=self._effects(),
            versions=Versions(lambda delivery: version_of(str(delivery.message_id))) if declared.versions else None,
            store=self,
            placement=EntityAsMarker(entity_of) if declared.entities else InboxMarker(RetentionWindow(WINDOW)),
            cache=cache,
            clock=self,
            hook=self._listen,
            random=lambda: 0.5,
        )

    def _build_latest(self, declared: Consumer) -> IdempotentConsumer[Any]:
        return latest_state_consumer(
            name=declared.name,
            parse=self._parse,
            partition=lambda delivery: delivery.partition_key,
            state=lambda message: State({"id": "state", "type": "state"}, message[0].message.version),
            store=self,
            clock=self,
            hook=self._listen,
            random=lambda: 0.5,
        )

    def _effects(self) -> Sequence[Effect]:
        if self._provider is None:
            return ()
        honoured = timedelta(days=self._provider.honours_keys)
        look_up = self.look_up if self._provider.can_be_asked else None
        return (Effect(name="charge", look_up=look_up, keys_honoured_for=honoured),)

    def _parse(self, delivery: Delivery) -> tuple[Copy, dict[str, Any]]:
        call = CALL.get()
        copy = call.copies[_position(call, delivery)]
        self.on_run(call, copy)
        call.read[copy] = {}
        try:
            return copy, steps.parse(delivery)
        except Malformed:
            _refused(call, copy)
            raise

    async def _handle(self, message: tuple[Copy, dict[str, Any]], work: UnitOfWork) -> Any:
        copy, body = message
        tag, entity = copy.message.tag(copy.consumer.name), copy.consumer.entity(copy.message.id)
        steps.READ.set(CALL.get().read[copy])
        try:
            return await steps.obey(body, tag, entity, work) | {"call": CALL.get().number}
        except (Refused, Superseded, ZeroDivisionError):
            _refused(CALL.get(), copy)
            raise

    def _listen(self, event: Event) -> None:
        if not isinstance(event, DeliveryEnded | Retrying) or not (call := CALL.get()).copies:
            return
        position = _position(call, event.delivery)
        if isinstance(event, DeliveryEnded):
            call.ends[position] = event
            failure = event.outcome if isinstance(event.outcome, Busy) else event.error
        else:
            failure = event.cause
            if event.released:
                call.released[call.copies[position]] = failure
        if failure and not isinstance(failure, Outage):
            self.failing_since.setdefault((call.consumer, call.copies[position].message), call.started)

    def now(self) -> datetime:
        return self._time.now(self.skew)

    def monotonic(self) -> float:
        return self._time.seconds

    async def sleep(self, seconds: float) -> None:
        await self._at("sleep", until=self._time.seconds + seconds)

    async def hang(self) -> None:
        await self._at("hang")

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        found: Mapping[str, Document] = await self._at("read", partition=partition, ids=(id,), bookmark=bookmark)
        return found.get(id)

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        found: Mapping[str, Document] = await self._at("read", partition=partition, ids=ids, bookmark=bookmark)
        return found

    async def read_across(self, places: Sequence[Place]) -> Mapping[Place, Document]:
        """Each partition shows itself at a moment of its own."""
        return {place: found for place in places if (found := await self.read(*place))}

    async def ask_for_bookmark(self, partition: str) -> str:
        bookmark: str = await self._at("bookmark", partition=partition)
        return bookmark

    async def claimed(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        found: Sequence[tuple[str, Document]] = await self._at("claimed", between=(since, until))
        return found

    async def latest_bookmark(self, partition):
        return None

    async def commit(self, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        etags: Sequence[str] = await self._at("commit", partition=partition, operations=operations)
        return etags

    async def charge(self, key: str, order: str) -> str:
        """Have the provider charge."""
        receipt: str = await self._at("charge", ids=(key,), order=order)
        return receipt

    async def look_up(self, key: str) -> Done | None:
        """Ask the provider."""
        found: Done | None = await self._at("ask", ids=(key,))
        return found

    def _at(self, kind: str, **details: Any) -> Awaitable[Any]:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        if self.dead:
            future.cancel()
        else:
            self._wait(Point(kind, CALL.get(), future, since=self._time.seconds, **details))
        return future

    def settled(self) -> Awaitable[None]:
        """Until the broker has been told."""
        return self._at("settle")

    def least(self, point: Point) -> int:
        """The earliest position that a read may show."""
        return max(self.seen.get(point.partition, 0), int(point.bookmark or 0))

    def position(self, point: Point, latest: int) -> int:
        """The position that a read shows."""
        if point.partition not in self.behind:
            return latest
        stands, reads = self.behind.pop(point.partition)
        if reads > 1:
            self.behind[point.partition] = stands, reads - 1
        return max(self.least(point), stands)

    def saw(self, call: Call, partition: str, position: int) -> None:
        """A read or a commit has shown a partition as it was at a position."""
        for seen in (self.seen, call.seen):
            seen[partition] = max(seen.get(partition, 0), position)


def _position(call: Call, delivery: Delivery) -> int:
    return next(position for position, each in enumerate(call.deliveries) if each is delivery)


def _refused(call: Call, copy: Copy) -> None:
    call.refused_at[copy] = call.seen.get(copy.message.partition, 0)
