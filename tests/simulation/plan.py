"""What one run consists of, before anything happens. A plan is decided by numbers; zeros make the simplest one."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cache, cached_property

from shared.idempotency import DeduplicationKey, Delivery, Fingerprint
from shared.idempotency.retries.policy import QueueLimits
from shared.testing.verifier.choices import Choices

from .database import START

WINDOW = 10 * 86_400
"""Seconds that a marker lives: longer than any run, unless the plan closes the window."""
SOURCE = "simulation"
LOCK = timedelta(minutes=5)
CONTENDED = ("turns", "batch turns", "releases")
"""The families in which one process runs three or more calls on one partition."""
FAMILIES = (
    "inbox",
    "entity",
    "batches",
    "entity batches",
    "consumers",
    "windows",
    "outbox",
    "immediate",
    "effects",
    "order",
    *CONTENDED,
)
"""Kinds of plans; each lets other things vary."""


@cache
def _digest(consumer: str, id: str) -> str:
    return DeduplicationKey.of(consumer, SOURCE, id).digest


def version_of(id: str) -> int:
    """The version that a message carries."""
    return int(id.removeprefix("m"))


@dataclass(frozen=True)
class Consumer:
    """One consumer of the plan."""

    name: str
    entities: bool
    """Whether the entity carries the marker."""
    batch: int
    """Deliveries in a call: 1 is `consume`, more `consume_all`."""
    cache: int
    """How many markers its process remembers; 0 for no cache."""
    shared_cache: bool
    """Whether the consumers of a process share one."""
    versions: bool = False
    """Whether messages carry versions: the number in their id."""
    latest: bool = False
    """Whether it has `latest_state`: what a message says replaces what is there, and there are no markers."""

    def entity(self, id: str) -> str | None:
        """The document that carries the marker of a message."""
        return f"{self.name}-{id}" if self.entities else None


@dataclass(frozen=True)
class Message:
    """One message as its producer sends it; two of the same id are copies, or a reused id when the content differs."""

    partition: str
    id: str
    content: int
    """0 and 1 say different things; 2 is not JSON."""
    steps: tuple[tuple[str, str], ...]
    """What it makes handlers do: verb and document."""
    earlier_deliveries: int = 0
    """How often it was delivered before the run, once in each lock period."""

    @cached_property
    def body(self) -> bytes:
        if self.content == 2:
            return b"\xff"
        return json.dumps({"content": self.content, "steps": self.steps}).encode()

    @cached_property
    def fingerprint(self) -> str:
        return str(Fingerprint.of(self.body))

    @property
    def version(self) -> int:
        """For consumers that go by versions."""
        return version_of(self.id)

    def digest(self, consumer: str) -> str:
        return _digest(consumer, self.id)

    def tag(self, consumer: str) -> str:
        return f"{consumer}:{self.id}:{self.content}"

    def delivery(self, attempt: int) -> Delivery:
        return Delivery(
            source=SOURCE,
            message_id=self.id,
            body=self.body,
            attempt=attempt,
            partition_key=self.partition,
            enqueued_at=START - self.earlier_deliveries * LOCK,
        )

    def verbs(self) -> frozenset[str]:
        return frozenset(verb for verb, _ in self.steps)

    def creates(self, consumer: Consumer) -> frozenset[str | None]:
        """Documents that it creates without looking."""
        return frozenset(id for verb, id in self.steps if verb == "create") | {consumer.entity(self.id)}

    def __str__(self) -> str:
        does = ", ".join(f"{verb} {id}" for verb, id in self.steps) or "nothing else"
        return f"{self.partition}/{self.id} content {self.content}: {does}"


@dataclass(frozen=True)
class Provider:
    """What the other side of a payment promises."""

    honours_keys: bool
    can_be_asked: bool


@dataclass(frozen=True)
class Plan:
    """One run."""

    consumers: tuple[Consumer, ...]
    sends: tuple[Message, ...]
    """In the order in which they were sent; each goes to every consumer."""
    skews: tuple[int, ...]
    """One process each: how many seconds its clock is ahead."""
    slots: int
    """Calls that one process serves at a time."""
    retry_budget: float
    """Seconds."""
    faults: int
    """How many things may go wrong."""
    window: bool
    """Whether all is sent once more after the retention window has closed."""
    provider: Provider | None = None
    """Who charges for messages, if anybody does."""
    immediate: bool = False
    """Whether workers send what they publish right after the commit."""
    is_contended: bool = False
    """Whether the time of the event loop can pass, and single calls can be cancelled."""
    starts_in_turns: bool = False
    """Whether each process starts as if it had just had a conflict on partition p."""
    bookmarks: bool = False
    """Whether the store offers `latest_bookmark`, so that a rejection must not rest on a lagging replica."""
    queue: QueueLimits | None = None
    """If set, calls may release messages, and the broker dead-letters a message after its last delivery."""

    def __str__(self) -> str:
        lines = [
            f"{len(self.skews)} processes with clocks {list(self.skews)} s ahead, {self.slots} calls at a time, "
            f"retry budget {self.retry_budget:g} s" + (", all sent again after the window" if self.window else "")
        ]
        lines += [f"charged by {self.provider}"] if self.provider else []
        lines += ["the store offers its latest bookmark"] if self.bookmarks else []
        lines += ["calls take turns from the start"] if self.starts_in_turns else []
        lines += [str(self.queue)] if self.queue else []
        for each in self.consumers:
            placement = "EntityAsMarker" if each.entities else "NoMarker" if each.latest else "InboxMarker"
            shared = "shared " if each.shared_cache else ""
            lines.append(
                f"consumer {each.name}: {placement}, "
                f"{each.batch} a call, {shared}cache of {each.cache}" + (", by versions" if each.versions else "")
            )
        return "\n".join([*lines, *(f"sent {message}" for message in self.sends)])


def draw(family: str, choices: Choices) -> Plan:
    """A plan of a family."""
    if family in CONTENDED:
        return _draw_contended(family, choices)
    several = family in ("consumers", "windows")
    publishes, charges = family in ("outbox", "immediate"), family == "effects"
    placements = {"inbox": (False,), "batches": (False,), "entity": (True,), "entity batches": (True,)}
    placements |= {"effects": (False,), "order": (False,)}
    batches = {"batches": (4, 2, 3), "entity batches": (4, 2, 3), "outbox": (1, 3), "effects": (1, 3), "order": (1, 3)}
    batches["immediate"] = batches["outbox"]
    sizes, shared = (0, 8, 1), bool(choices.pick(2))

    def among[T](options: Sequence[T]) -> T:
        return options[choices.pick(len(options))]

    consumers = tuple(
        Consumer(
            name=name,
            entities=among(placements.get(family, (False, True))),
            batch=among(batches.get(family, (1, 3) if several else (1,))),
            cache=among(sizes),
            shared_cache=shared,
            versions=family == "order",
            latest=family == "order" and among((False, False, True)),
        )
        for name in ("a", "b")[: 1 + (several and choices.pick(2))]
    )
    partitions = ("p", "q")[: 1 + choices.pick(2)]
    ids = ("m1", "m2", "m3", "m4")[: among((2, 1) if several else (2, 1, 3, 4))]
    entities = [entity for each in consumers for id in ids[:2] if (entity := each.entity(id))]
    documents = ["x", "y"][: 1 + choices.pick(2)]
    messages = [
        Message(
            partition,
            id,
            0,
            _steps(choices, documents + [each for each in entities if not each.endswith(id)])
            + (("publish", ""),) * (publishes and 1 + choices.pick(2))
            + (("charge", ""),) * charges,
        )
        for id in ids
        for partition in (partitions if several else (among(partitions),))
    ]
    sends = list(messages)
    for _ in range(choices.pick(4)):
        again = among(messages)
        content = among((0, 0, 0, 0, 1, 1, 2))
        sends.append(Message(again.partition, again.id, content, again.steps))
    return Plan(
        consumers=consumers,
        sends=tuple(sends),
        skews=among(((0, 0), (30, -30), (0,), (-30, 0, 30))),
        slots=1 + choices.pick(2),
        retry_budget=among((0.0, 5.0, 60.0)),
        faults=among((2, 1, 3, 5)),
        immediate=family == "immediate",
        window=family == "windows",
        provider=among((Provider(True, True), Provider(False, True), Provider(True, False), Provider(False, False)))
        if charges
        else None,
    )


def _draw_contended(family: str, choices: Choices) -> Plan:
    """Draw a plan in which most messages update document x, and do something else before or after that."""

    def among[T](options: Sequence[T]) -> T:
        return options[choices.pick(len(options))]

    releases, batch = family == "releases", among({"turns": (1,), "batch turns": (2, 3)}.get(family, (1, 1, 2)))
    consumer = Consumer("a", among((False, True)), batch, cache=among((0, 8)), shared_cache=False)
    slots, most = among((3, 4, 6)), among((12, 10, 24)) if releases else 0
    others = (*_OTHER_VERBS, *("stall", "fail", "later") * 4) if releases else _OTHER_VERBS
    publishes, fills = among((False, False, True)), among((False,) * 15 + (True,))
    sends = []
    for number in range(1, among((4, 5, 6)) + batch):
        steps, id = [(among(_CONTENDED_VERBS), "x")], f"m{number}"
        if verb := among(others):
            is_entity = consumer.entities and verb != "overwrite" and number > 2
            steps.insert(among((1, 0)), (verb, among(("y", "y", "a-m2")) if is_entity else "y"))
        steps += [("publish", "")] * (publishes and among((1, 2))) + [("fill", "")] * (fills and among((1, 0)))
        message = Message(among(("p",) * 7 + ("q",)) if batch > 1 else "p", id, 0, tuple(steps))
        if releases and verb in ("stall", "fail", "later"):
            message = replace(message, earlier_deliveries=among((most - 2, most - 1, most - 10, max(most - 12, 0))))
        sends.append(message)
    for _ in range(choices.pick(3)):
        again = replace(among(sends), content=among((0, 0, 0, 0, 1, 2)))
        sends.insert(len(sends) - choices.pick(len(sends)), again)
    return Plan(
        consumers=(consumer,),
        sends=tuple(sends),
        skews=among(((0,), (0,), (30, -30))),
        slots=slots,
        retry_budget=among((0.0, 2.0) if releases else (5.0, 0.0)),
        faults=among((2, 1, 3, 5)),
        window=False,
        immediate=publishes and among((False, True)),
        is_contended=True,
        starts_in_turns=among((False, True, True)),
        bookmarks=among((False, True)),
        queue=QueueLimits(max_deliveries=most, lock=LOCK, slots=slots) if releases else None,
    )


_COMMON = (
    "add", "touch", "create", "put", "remove", "pass_by", "twice", "claim", "stumble", "refuse_if", "give_way", "later"
)  # fmt: skip
_CONTENDED_VERBS = (*("add",) * 8, "twice", "remove", "touch", "guard", "overwrite", "refuse_if", "look")
_OTHER_VERBS = (*("",) * 6, *_COMMON, "add", "claim", "claim", "hang", "hang", "guard", "overwrite", "refuse", "fail")
_VERBS = (*_COMMON, *_COMMON, *("add", "remove", "twice", "claim") * 2, "refuse", "fail")


def _steps(choices: Choices, documents: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """None, one or two steps on different documents."""
    left, steps = list(documents), []
    for _ in range(min(len(left), (1, 2, 0)[choices.pick(3)])):
        verb = _VERBS[choices.pick(len(_VERBS))]
        steps.append((verb, left.pop(choices.pick(len(left)))))
    return tuple(steps)
