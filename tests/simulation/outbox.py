"""What is published, and what becomes of it: the real relay between the database and a destination that remembers.

The change feed brings what was committed to one relay, page by page. Its requests, its marks and its pauses wait for
the schedule, as those of a worker do; it may die at each of them, and then the page comes again to the next.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from shared.idempotency import (
    CommitConflict,
    Document,
    Doubtful,
    Event,
    Operation,
    OutboxSent,
    Outgoing,
    TransientFailure,
    Unsent,
)
from shared.relay import feed
from shared.relay.outlet import Outlet
from shared.relay.relay import OutboxRelay
from shared.testing.fakes.loop import Loop

from .database import Commit, Database, Time
from .oracle import Violation, new_markers
from .steps import DESTINATION

_PREFIX = "outbox-"
_IN_A_REQUEST = 2
"""Messages that the destination takes at once: a page needs several requests."""
_ALWAYS = datetime.fromtimestamp(0, UTC), datetime.max.replace(tzinfo=UTC)
_UNTIL_OVERDUE = 600.0
"""Seconds until the sweep looks for what is left, whatever the workers' clocks said."""


@dataclass(eq=False, slots=True)
class Step:
    """Where a relay waits for the schedule."""

    kind: str
    """`send`, `mark` or `pause`."""
    relay: "Relay"
    future: asyncio.Future[Any]
    happen: Callable[[], Any]
    """What takes place when it goes through."""
    task: asyncio.Task[Any] = field(default_factory=asyncio.current_task)

    def __str__(self) -> str:
        return f"{self.kind} of {self.relay}"


class Relay:
    """One instance of the relay's function: its store, its clock and its connection. A crash leaves nothing of it."""

    def __init__(self, number: int, outbox: "Outbox") -> None:
        self.busy = False
        """Whether it works on a page."""
        self.task: asyncio.Task[None] | None = None
        self._number = number
        self._outbox = outbox
        self.real = OutboxRelay(
            container="simulation",
            partition_property="partition",
            store=self,
            outlets={DESTINATION.name: Outlet(replace(DESTINATION, send_immediately=outbox.immediate), self)},
            hook=outbox.listen,
            clock=self,
            random=lambda: 0.5,
        )

    def __str__(self) -> str:
        return f"relay {self._number}"

    def now(self) -> datetime:
        return self._outbox.time.now()

    def monotonic(self) -> float:
        return self._outbox.time.seconds

    async def sleep(self, seconds: float) -> None:
        time = self._outbox.time
        until = time.seconds + seconds
        await self._at("pause", lambda: setattr(time, "seconds", max(time.seconds, until)))

    async def read(self, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        return (await self.read_many(partition, (id,), bookmark=bookmark)).get(id)

    async def read_many(
        self, partition: str, ids: Sequence[str], *, bookmark: str | None = None
    ) -> Mapping[str, Document]:
        database = self._outbox.database
        return database.read(partition, ids, database.latest(partition))

    async def read_across(self, places):
        return {place: found for place in places if (found := await self.read(*place))}

    async def latest_bookmark(self, partition):
        return None

    async def commit(self, partition: str, operations: Sequence[Operation]) -> None:
        await self._at("mark", lambda: self._outbox.database.commit(partition, operations))

    async def unsent(self, since: datetime, until: datetime) -> Sequence[tuple[str, Document]]:
        return self._outbox.database.unsent(since, until)

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        request = messages[:_IN_A_REQUEST]
        await self._at("send", lambda: self._outbox.taken(request))
        return request

    async def close(self) -> None:
        """Nothing is open."""

    def _at(self, kind: str, happen: Callable[[], Any]) -> Awaitable[Any]:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._outbox.steps.append(Step(kind, self, future, happen))
        return future


class Outbox:
    """The feed, its relays, the destination, and what must hold of them."""

    def __init__(
        self, database: Database, time: Time, loop: Loop, told: Counter[str], *, immediate: bool = False
    ) -> None:
        self.immediate = immediate
        self._senders: dict[int, Relay] = {}
        """By worker: the relay in its process, which sends right after a commit."""
        self.database, self.time = database, time
        self.steps: list[Step] = []
        self._loop = loop
        self._told = told
        self._relays = 0
        self._owner = self._relay()
        """Who has the lease: only its success moves the checkpoint."""
        self._commits: list[tuple[str, list[str]]] = []
        """The feed: partition and ids of messages, for each commit with any."""
        self._passed = 0
        """The checkpoint: so many commits are done."""
        self._lines: defaultdict[str, list[str]] = defaultdict(list)
        """By partition: message ids in the order in which they have to arrive first."""
        self._partitions: dict[str, str] = {}
        """Of everything that was ever committed."""
        self._taken: Counter[str] = Counter()
        self._in_order = not immediate
        """Whether the feed has brought everything so far: a sweep goes by the clocks of the workers."""

    # What may happen next

    def options(self) -> list[tuple[str, Callable[..., None], Any]]:
        """What goes on if nothing goes wrong."""
        options: list[tuple[str, Callable[..., None], Any]] = [("go on:", self._go, step) for step in self.steps]
        if not self._owner.busy and self._passed < len(self._commits):
            options.append(("feed", self._feed, self._owner))
        return options

    def faults(self) -> list[tuple[str, Callable[..., None], Any]]:
        """What may go wrong instead."""
        return [
            (name, lambda step, happen=happen: happen(self, step), step)  # type: ignore[misc]
            for step in self.steps
            for name, kind, happen in _FAULTS
            if kind in (step.kind, "any")
        ]

    def sweep(self) -> bool:
        """When nothing else is left to do: whether the sweep has found something."""
        if self._owner.busy:
            raise RuntimeError(f"{self._owner} waits for nothing the simulation knows: {self._owner.task}")
        if not self._commits or not self.database.unsent(*_ALWAYS):
            return False
        self.time.seconds += _UNTIL_OVERDUE
        self._told["outbox: swept"] += 1
        self._in_order = False
        self._run(self._owner, self._owner.real.sweep())
        return True

    # What happens

    def dispatch(self, worker: int, entries: Sequence[Unsent]) -> None:
        """A worker has committed messages."""
        if worker not in self._senders:
            self._senders[worker] = self._relay()
        self._senders[worker].real.dispatch(entries)

    def worker_died(self, worker: int) -> None:
        """Its sends die with it."""
        if worker in self._senders:
            self._stop(self._senders[worker])

    def listen(self, event: Event) -> None:
        if isinstance(event, OutboxSent):
            self._told[f"outbox: sent by {event.by}"] += 1

    def _stop(self, relay: Relay) -> None:
        for step in [each for each in self.steps if each.relay is relay]:
            self.steps.remove(step)
            step.task.cancel()
        self._senders = {worker: each for worker, each in self._senders.items() if each is not relay}
        if relay.task:
            relay.task.cancel()

    def _relay(self) -> Relay:
        self._relays += 1
        return Relay(self._relays, self)

    def _run(self, relay: Relay, work: Awaitable[None]) -> None:
        async def run() -> None:
            await work
            relay.busy = False

        relay.busy = True
        relay.task = self._loop.create_task(run())

    def _feed(self, relay: Relay) -> None:
        self._run(relay, self._invocations(relay, len(self._commits)))

    async def _invocations(self, relay: Relay, end: int) -> None:
        """One page, again and again until it is done, as the trigger's policy has it."""
        entries, repeated = feed.entries_in(self._page(end), "partition"), False  # type: ignore[arg-type]
        while True:
            try:
                await relay.real.relay(entries, repeated=repeated)
                break
            except TransientFailure:
                repeated = True
        if relay is self._owner:
            self._passed = max(self._passed, end)

    def _page(self, end: int) -> list[dict[str, Any]]:
        """The latest versions of what was committed since the checkpoint, those of one commit in the wrong order."""
        found: dict[str, dict[str, Any]] = {}
        for position in range(self._passed, end):
            partition, ids = self._commits[position]
            for id, document in self.database.read(partition, ids, self.database.latest(partition)).items():
                found[id] = {**document.body, "_etag": document.etag, "_lsn": position}
        return list(found.values())[::-1]

    def _go(self, step: Step) -> None:
        try:
            result = step.happen()
        except CommitConflict as conflict:
            self.go_on(step, error=conflict)
        else:
            self.go_on(step, result)

    def go_on(self, step: Step, result: Any = None, error: Exception | None = None) -> None:
        """What waits at a step goes on, with a result or an error."""
        self.steps.remove(step)
        if error:
            step.future.set_exception(error)
        else:
            step.future.set_result(result)

    def crash(self, step: Step) -> None:
        """Nothing of a relay runs on; whoever has its lease next begins at the checkpoint."""
        self._stop(step.relay)
        if step.relay is self._owner:
            self._owner = self._relay()

    def lease_moves(self, step: Step) -> None:
        """Another relay takes over, and this one does not know it yet."""
        self._owner = self._relay()

    def page_lost(self, step: Step) -> None:
        """The checkpoint moves on although the page is not done."""
        self._passed = len(self._commits)
        self._in_order = False
        self.crash(step)

    def end(self) -> None:
        """Nothing runs on."""
        while self.steps:
            self._stop(self.steps[0].relay)
            self._loop.run_until_idle()

    # What must hold

    def committed(self, commit: Commit) -> None:
        """The messages in a commit are those that its handlers have published, in their order."""
        staged = [each for each in commit.operations if each.id.startswith(_PREFIX)]
        staged.sort(key=lambda each: each.body["sequence"])  # type: ignore[union-attr]
        ids = [each.id.removeprefix(_PREFIX) for each in staged]
        results: list[Any] = [marker.result for marker in new_markers(commit)]
        published = [id for result in results for verb, id, _ in result["did"] if verb == "publish"]
        if ids != published:
            raise Violation(f"a commit has the messages {ids}, and its markers speak of {published}")
        if not ids:
            return
        line = self._lines[commit.partition]
        for id in ids:
            if id not in self._partitions:
                line.append(id)
            elif id in line:  # its cause has lost its marker with its entity, and was done once more
                line.remove(id)
            self._partitions[id] = commit.partition
        self._commits.append((commit.partition, [each.id for each in staged]))

    def taken(self, messages: Sequence[Outgoing]) -> None:
        """A destination takes messages: committed ones only, and of each partition the first before the second."""
        for message in messages:
            id = message.message_id
            if id not in self._partitions:
                raise Violation(f"message {id} was sent, and nobody has committed it")
            line = self._lines[self._partitions[id]]
            if id in self._taken:
                self._told["outbox: sent again"] += 1
            elif id in line:
                if self._in_order and line[0] != id:
                    raise Violation(f"message {id} has overtaken {line[0]}")
                line.remove(id)
            self._taken[id] += 1
            self._told["outbox: messages"] += self._taken[id] == 1
            self._told["outbox: messages sent twice"] += self._taken[id] == 2

    def finished(self) -> None:
        """Everything that was committed has arrived."""
        if lost := self._partitions.keys() - self._taken.keys():
            raise Violation(f"messages {sorted(lost)} were committed and never sent")


def _lost(outbox: Outbox, step: Step) -> None:
    outbox.go_on(step, error=TransientFailure("nobody answers"))


def _answer_lost(outbox: Outbox, step: Step) -> None:
    with suppress(CommitConflict):
        step.happen()
    outbox.go_on(step, error=Doubtful("the connection broke"))


def _crash_after(outbox: Outbox, step: Step) -> None:
    with suppress(CommitConflict):
        step.happen()
    outbox.crash(step)


_FAULTS: tuple[tuple[str, str, Callable[[Outbox, Step], None]], ...] = (
    ("broker out of reach", "send", _lost),
    ("broker's word lost", "send", _answer_lost),
    ("mark throttled", "mark", _lost),
    ("mark's answer lost", "mark", _answer_lost),
    ("relay dies before it sends", "send", Outbox.crash),
    ("relay dies before the broker's word", "send", _crash_after),
    ("relay dies between send and mark", "mark", Outbox.crash),
    ("relay dies after the mark", "mark", _crash_after),
    ("lease moves", "any", Outbox.lease_moves),
    ("page lost", "any", Outbox.page_lost),
)
"""By name and kind of step."""
FAULTS = tuple(f"fault: {name}" for name, _, _ in _FAULTS)
