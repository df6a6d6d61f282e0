"""Lists everything that needs an operator's attention, in the order in which it should be handled."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import chain

from ..idempotency import Reason
from . import effects, outbox, sessions
from .dead_letters import MAX_NAMED_SESSIONS, DeadLetters
from .errors import Gaps, gather
from .failed_messages import FailedMessage, FailedMessages, Selection, peek
from .parked import ParkedEvents
from .pending import Pending, Step
from .remedies import next_step
from .services import Services

SOURCES: Mapping[str, Callable[[Services], FailedMessages]] = {"dead-letters": DeadLetters, "parked": ParkedEvents}
PENDING = {"effects": effects.find, "sessions": sessions.find, "outbox": outbox.find}
"""`SOURCES` finds failed messages, and `PENDING` finds stuck work in the database. The keys are CLI command names."""

type _Failed = Mapping[FailedMessages, Sequence[FailedMessage]]


@dataclass(frozen=True, slots=True)
class Group:
    """A summary of failed messages or stuck work with the same reason and the same consumer or outbox destination.

    `since`, `description` and `next_step` come from the oldest member of the group.
    """

    command: str
    """The name of the command that lists these items, such as `dead-letters`."""
    owner: str
    """The consumer, or the destination of outbox messages."""
    reason: str
    count: int
    since: datetime
    description: str
    next_step: Step


async def status(services: Services, gaps: Gaps) -> list[Group]:
    """Return everything that needs an operator's attention, grouped by consumer (or outbox destination) and reason.

    Unfinished external calls and blocked Service Bus sessions come first, because an operator must resolve them before
    resubmitting the related messages. A session with a gap that the app did not record gets a group of its own.
    """
    failed, pending = await asyncio.gather(
        _failed(services, gaps), gather(gaps.collect(find(services)) for find in PENDING.values())
    )
    groups = []
    for command, items in zip(PENDING, pending, strict=True):
        for oldest, count in _grouped(items, lambda item: (item.owner, item.state)):
            step = await _step(services, command, oldest, failed, gaps)
            groups.append(Group(command, oldest.owner, oldest.state, count, oldest.since, oldest.description, step))

    blocked = dict(zip(PENDING, pending, strict=True))["sessions"]
    failed = {source: sessions.without_recorded_gaps(messages, blocked) for source, messages in failed.items()}
    named = _named_sessions(chain(*failed.values()))

    def session_of(message: FailedMessage) -> str | None:
        return message.gap.session_id if message.gap and message.gap.session_id in named[message.consumer] else None

    def cause_of(message: FailedMessage) -> Hashable:
        return message.consumer, message.reason, bool(message.gap), session_of(message)

    async def group_of(source: FailedMessages, first: FailedMessage, count: int) -> Group:
        step, description = await next_step(services, source, first), first.description
        if session := session_of(first):
            which = first.message_id or first.name
            description = f"Session {session} has a gap: it does not wait for {which}. {description}".rstrip()
        elif first.gap:
            description = f"More sessions have gaps. Only the first {MAX_NAMED_SESSIONS} are named."
        return Group(source.command, first.consumer, first.reason, count, first.since, description, step)

    of_messages = await gather(
        group_of(source, *group) for source, messages in failed.items() for group in _grouped(messages, cause_of)
    )
    return groups + sorted(of_messages, key=lambda group: group.since)


async def with_next_steps(services: Services, command: str, items: Sequence[Pending], gaps: Gaps) -> list[Pending]:
    """Return `items` with updated advice for the operator.

    A blocked session or an unfinished external call may be waiting for a message that failed. If that message is found,
    the advice usually says how to resubmit it.
    """
    if not any(_awaits_message(command, item) for item in items):
        return list(items)
    failed = await _failed(services, gaps)
    return [replace(item, next_step=await _step(services, command, item, failed, gaps)) for item in items]


async def _failed(services: Services, gaps: Gaps) -> _Failed:
    sources = [source(services) for source in SOURCES.values()]
    return dict(zip(sources, await gather(source.find(Selection(), gaps) for source in sources), strict=True))


def _named_sessions(messages: Iterable[FailedMessage]) -> Mapping[str, set[str]]:
    """Return the ids of each consumer's first sessions with a gap. Advice for each may cost a database read."""
    named: dict[str, set[str]] = defaultdict(set)
    for message in messages:
        if message.gap and len(named[message.consumer]) < MAX_NAMED_SESSIONS:
            named[message.consumer].add(message.gap.session_id)
    return named


def _awaits_message(command: str, item: Pending) -> bool:
    return command == "sessions" or item.state == effects.UNCOMMITTED


async def _step(services: Services, command: str, item: Pending, failed: _Failed, gaps: Gaps) -> Step:
    """Choose what to advise the operator to do about `item`.

    A blocked Service Bus session is waiting for a failed message. So are external calls whose handler did not commit.
    The default advice is to continue without that message. If the message is found in a dead-letter queue or among the
    saved failed events, the advice is to deal with the message instead, usually by resubmitting it.
    """
    if not _awaits_message(command, item):
        return item.next_step
    for source, messages in failed.items():
        for message in messages:
            if message.consumer != item.owner or item.message_id not in (message.message_id or "", *message.aliases):
                continue
            if command == "sessions" and await _is_out_of_order(source, message):
                advice = "It was refused again. If it arrived out of order, unblock, then resubmit in business order."
                return replace(item.next_step, advice=advice)
            return await next_step(services, source, replace(message, gap=None) if command == "sessions" else message)
    if gaps.errors:
        return Step("Its message could not be looked up.", ("doctor",))
    if command == "sessions":
        absent = "The awaited message was not found in the dead-letter queue."
        return replace(item.next_step, advice=f"{absent} {item.next_step.advice}")
    return item.next_step


async def _is_out_of_order(source: FailedMessages, message: FailedMessage) -> bool:
    """Whether the handler rejected the message again after a resubmission. If so, it may depend on a later message."""
    if message.reason != Reason.REFUSED:
        return False
    opened = await peek(source, message)
    return opened is not None and opened.was_resubmitted


def _grouped[T: (Pending, FailedMessage)](items: Iterable[T], key: Callable[[T], Hashable]) -> list[tuple[T, int]]:
    """Group `items` by `key`, and return each group's oldest item and size."""
    groups: dict[Hashable, list[T]] = defaultdict(list)
    for item in sorted(items, key=lambda item: item.since):
        groups[key(item)].append(item)
    return [(group[0], len(group)) for group in groups.values()]
