"""Lists everything that needs an operator's attention, in the order in which it should be handled."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import chain
from pathlib import Path

from ..idempotency import Reason
from ..idempotency.ordering.sessions import AWAITED
from . import effects, outbox, sessions
from .dead_letters import MAX_NAMED_SESSIONS, DeadLetters
from .errors import Gaps, gather
from .failed_messages import FailedMessage, FailedMessages, Selection, peek
from .grouping import cause_key, pattern_of, shared_text
from .live.problems import Inspection, Problem
from .parked import ParkedEvents
from .pending import Pending, Step
from .remedies import next_step
from .services import Services

SOURCES: Mapping[str, Callable[[Services], FailedMessages]] = {"dead-letters": DeadLetters, "parked": ParkedEvents}
PENDING = {"effects": effects.find, "sessions": sessions.find, "outbox": outbox.find}
"""`SOURCES` finds failed messages, and `PENDING` finds stuck work in the database. The keys are CLI command names."""

LIVE = "status"
"""The `command` of a failing or stalled consumer, which no other command lists."""
_MAX_CAUSES = 10
"""The most groups for one consumer and reason. The messages with further causes share one more group."""

type _Failed = Mapping[FailedMessages, Sequence[FailedMessage]]


@dataclass(frozen=True, slots=True)
class Group:
    """A summary of failed messages or stuck work with the same cause and the same consumer or outbox destination.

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
    message_id: str = ""
    related: Sequence["Group"] = ()
    """The failed messages that are part of the same problem, such as the parked message of a stopped key."""
    selector: str = field(default="", repr=False)
    """The text that selects this group among the messages with its reason, or empty if there are no others."""


@dataclass(frozen=True, slots=True)
class Report:
    groups: Sequence[Group]
    unknown: Sequence[str]
    """What could not be checked, and why. The app may have problems there."""


async def report(services: Services, gaps: Gaps, folder: Path | None = None) -> Report:
    """Return the consumers that are failing or stalled now, and then the result of `status`.

    `folder` contains the app's host.json.
    """
    live, stored = await asyncio.gather(Inspection(services, folder).live(), gaps.collect(status(services, gaps)))
    groups, relay = list(stored), []
    for problem in live.relay:  # The relay's error is the cause of the overdue messages, and not a second problem.
        own = [at for at, each in enumerate(groups) if each.command == "outbox" and problem.owner in ("", each.owner)]
        for at in own:
            if groups[at].reason == outbox.LATE:
                groups[at] = replace(groups[at], description=f"{problem.description} {groups[at].description}")
        if all(groups[at].reason in (outbox.PARKED, outbox.FOREIGN) for at in own):
            relay.append(replace(problem, owner=problem.owner or "the outbox"))
    return Report([*map(_live_group, (*live.problems, *relay)), *groups], live.unknown)


def _live_group(each: Problem) -> Group:
    return Group(
        LIVE, each.owner, each.reason, each.count, each.since, each.description, each.next_step, each.message_id
    )


async def status(services: Services, gaps: Gaps) -> list[Group]:
    """Return the failed messages and the stuck work, grouped by consumer (or outbox destination) and cause.

    Unfinished external calls and blocked Service Bus sessions come first, because an operator must resolve them before
    resubmitting the related messages. A session with a gap that the app did not record gets a group of its own.
    """
    failed, pending = await asyncio.gather(
        _failed(services, gaps), gather(gaps.collect(find(services)) for find in PENDING.values())
    )
    blocked = dict(zip(PENDING, pending, strict=True))["sessions"]
    left = {source: sessions.without_recorded_gaps(messages, blocked) for source, messages in failed.items()}
    by_id = {
        (each.consumer, id): each for each in chain(*left.values()) for id in (each.message_id, *each.aliases) if id
    }

    def cause_of(item: Pending) -> Hashable:
        message = by_id.get((item.owner, item.message_id))
        refusal = pattern_of(item.description) if item.state in (outbox.PARKED, outbox.REFUSED) else None
        return item.owner, item.state, refusal or (message and cause_key(message))

    groups = []
    for command, items in zip(PENDING, pending, strict=True):
        for members in _grouped(items, cause_of):
            oldest, ids = members[0], {id for each in members for id in _message_ids(command, each)}
            own = {
                source: [
                    each
                    for each in messages
                    if each.consumer == oldest.owner and ids & {each.message_id, *each.aliases}
                ]
                for source, messages in left.items()
            }
            taken = set(chain(*own.values()))
            left = {source: [each for each in messages if each not in taken] for source, messages in left.items()}
            step = await _step(services, command, oldest, failed, gaps)
            summary = oldest.owner, oldest.state, len(members), oldest.since, oldest.description
            groups.append(Group(command, *summary, step, oldest.message_id, await _message_groups(services, own)))
    return groups + await _message_groups(services, left)


def _message_ids(command: str, item: Pending) -> set[str]:
    """Return the ids of the failed messages that cannot be resubmitted by themselves while `item` is unresolved."""
    if command == "sessions":
        return {entry["messageId"] for entry in item.stored.body[AWAITED] if entry["messageId"]}
    return {item.message_id} if command == "effects" else set()


async def _message_groups(services: Services, failed: _Failed) -> list[Group]:
    named = _named_sessions(chain(*failed.values()))
    keys = {each: cause_key(each) for each in chain(*failed.values())}
    common: dict[tuple[str, str], set[str]] = defaultdict(set)
    for (consumer, (reason, cause)), _ in Counter((each.consumer, key) for each, key in keys.items()).most_common():
        if len(common[consumer, reason]) < _MAX_CAUSES:
            common[consumer, reason].add(cause)

    def session_of(message: FailedMessage) -> str | None:
        return message.gap.session_id if message.gap and message.gap.session_id in named[message.consumer] else None

    def is_rare(message: FailedMessage) -> bool:
        return keys[message][1] not in common[message.consumer, message.reason]

    def cause_of(message: FailedMessage) -> Hashable:
        cause = None if message.gap or is_rare(message) else keys[message]
        return message.consumer, message.reason, cause, bool(message.gap), session_of(message)

    async def group_of(source: FailedMessages, members: Sequence[FailedMessage]) -> Group:
        first = members[0]
        step, description, selector = await next_step(services, source, first), first.description, ""
        if session := session_of(first):
            which = first.message_id or first.name
            description = f"Session {session} has a gap: it does not wait for {which}. {description}".rstrip()
        elif first.gap:
            description = f"More sessions have gaps. Only the first {MAX_NAMED_SESSIONS} are named."
        elif is_rare(first):
            description = f"Other causes, such as: {description}"
        elif len(common[first.consumer, first.reason]) > 1:
            selector = shared_text(members)
        summary = first.consumer, first.reason, len(members), first.since, description
        return Group(source.command, *summary, step, first.message_id or "", selector=selector)

    groups = await gather(
        group_of(source, members) for source, messages in failed.items() for members in _grouped(messages, cause_of)
    )
    return sorted(groups, key=lambda group: group.since)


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


def _grouped[T: (Pending, FailedMessage)](items: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    """Group `items` by `key`, oldest first."""
    groups: dict[Hashable, list[T]] = defaultdict(list)
    for item in sorted(items, key=lambda item: item.since):
        groups[key(item)].append(item)
    return list(groups.values())
