"""A session under whatever may happen to its messages, its lock and its workers: nothing is done out of its order."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from shared.idempotency import IdempotentConsumer, Refused, Rejected, SessionSettings, TransientFailure, UnitOfWork
from tests.support.counter import Bench, delivery

DELIVERIES = 3
POISON, GOOD = 0, 1

LOST = {"lose the lock": "deliver", "lose the lock in an outage": "outage"}
"""What then becomes of the message at its other worker."""

type Action = tuple[str, int]
"""What happens, and how often, or which message is sent."""

actions = st.one_of(
    st.tuples(st.just("send"), st.sampled_from((GOOD, POISON))),
    st.tuples(
        st.sampled_from((*("deliver",) * 2, "outage", "lose the answer", "crash", *LOST, "send again")),
        st.integers(1, 3),
    ),
)


@dataclass
class Message:
    """One step."""

    number: int
    kind: int
    attempts: int = 0


@dataclass
class Session:
    """The broker's side of it, and two workers."""

    bench: Bench = field(default_factory=Bench)
    sent: int = 0
    waiting: list[Message] = field(default_factory=list)
    dead: list[Message] = field(default_factory=list)
    mended: bool = False

    def __post_init__(self) -> None:
        self.workers = [self.worker(), self.worker()]

    def worker(self) -> IdempotentConsumer[dict[str, Any]]:
        async def step(message: dict[str, Any], work: UnitOfWork) -> None:
            if message["amount"] == POISON and not self.mended:
                raise Refused("no")
            done = await work.get("done") or {"id": "done", "steps": []}
            work.upsert(done | {"steps": [*done["steps"], message["number"]]})

        return self.bench.consumer(handler=step, sessions=SessionSettings(DELIVERIES))

    def send(self, kind: int) -> None:
        self.waiting.append(Message(self.sent, kind))
        self.sent += 1

    def send_again(self) -> None:
        """What an operator does, in the order in which the messages were sent, when the code is mended."""
        self.mended = True
        again = sorted(self.dead, key=lambda message: message.number)
        self.waiting += [Message(message.number, message.kind) for message in again]
        self.dead = []

    async def deliver(self, what: str = "deliver", others: int = 0) -> None:
        """The message whose turn it is; the broker believes only whoever has the lock when it is done."""
        if not self.waiting:
            return
        message = self.waiting[0]
        message.attempts += 1
        locked = True

        async def lose_the_lock() -> None:
            nonlocal locked
            locked = False
            self.workers.reverse()
            for _ in range(others):
                await self.deliver(LOST[what])

        steps = {"outage": TransientFailure("down"), "lose the answer": what} | dict.fromkeys(LOST, lose_the_lock)
        self.bench.store.on_commit = [steps[what]] if what in steps else []
        body = {"amount": message.kind, "number": message.number}
        came = delivery(body, message_id=str(message.number), attempt=message.attempts)
        try:
            outcome = await self.workers[0].consume(came, retry_budget=0)
        except TransientFailure:
            return
        # A worker that dies with the last delivery leaves no trace: the one gap that nobody can be told of.
        if not locked or (what == "crash" and message.attempts < DELIVERIES):
            return
        self.waiting.remove(message)
        if isinstance(outcome, Rejected):
            self.dead.append(message)

    async def done(self) -> Sequence[int]:
        found = await self.bench.memory.read("1", "done")
        return found.body["steps"] if found else []


@settings(max_examples=300, deadline=None)
@given(st.lists(actions, max_size=25))
def test_steps_are_done_once_and_in_their_order(happening: list[Action]) -> None:
    """Without a gap at any moment; and all of them in the end, once what was refused is mended and sent again."""

    async def run() -> None:
        session = Session()
        for what, times in happening:
            if what == "send":
                session.send(times)
            elif what == "send again":
                session.send_again()
            else:
                await session.deliver(what, others=times)
            done = await session.done()
            assert list(done) == list(range(len(done)))
        for _ in range(2 * session.sent + 2):
            while session.waiting:
                await session.deliver()
            session.send_again()
        assert list(await session.done()) == list(range(session.sent))

    asyncio.run(run())
