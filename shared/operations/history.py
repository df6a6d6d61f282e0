"""Collects the history of a message or partition from the database, the brokers, the audit trail and telemetry."""

import asyncio
import json
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain

from ..idempotency import Marker
from ..idempotency.once import SOURCE as ONCE
from ..idempotency.ordering.sessions import AWAITED
from ..idempotency.outbox.stored_messages import field_of
from . import sessions
from .audit import find_actions
from .cosmos_queries import Stored
from .dead_letters import DeadLetters
from .duplicates import duplicate_deliveries
from .errors import Gaps, InvalidRequest
from .failed_messages import FailedMessage, OpenMessage
from .identification import search_terms
from .insights import NoTelemetry
from .markers import MarkerSearch, Processing, published_id
from .parked import ParkedEvents
from .services import Services
from .text import moment

UNKNOWN = "No record found. The message is still queued, was never received, or its marker has expired."
_MAX_DEAD_LETTERS = 2_000
"""The maximum number of messages to search in each dead-letter queue.

Reading this many takes four seconds at the Service Bus rate limit.
"""
_MAX_RECORD = 200
_MAX_ID = 2_048
_MAX_PARKED = 10_000
_MAX_AUDIT_ROWS = 1_000


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """One entry in a message's history, such as its processing or an operator's action on it."""

    at: datetime
    who: str
    """The name of the consumer or operator that acted."""
    what: str
    """A label of one or two words, such as `processed`."""
    text: str
    message_id: str = ""
    sends: str = ""
    """For a `published` event, the id of the outgoing message."""
    failed: bool = False


@dataclass(frozen=True, slots=True)
class History:
    events: Sequence[Event]
    """The events, oldest first."""
    documents: Sequence[str]
    """One line of text for each partition found, listing the newest documents that handlers wrote there."""


async def history(services: Services, id: str, source: str | None, gaps: Gaps) -> History:
    """Collect the history of the message or partition that `id` identifies.

    `id` is a message id, an HTTP idempotency key, a partition key value or the key of a deduplication marker. If it is
    the id of a CloudEvent, `source` is that event's `source` attribute.
    """
    if not 0 < len(id) <= _MAX_ID or any("\ud800" <= each <= "\udfff" for each in id + (source or "")):
        raise InvalidRequest(f"An id must be valid Unicode, with 1 to {_MAX_ID:,} characters.")
    search = MarkerSearch(services, gaps)
    found = await gaps.collect(search.find(id, source))
    markers = [each.marker for each in found]
    terms = {
        id,
        *(each.message_id for each in markers),
        *(published_id(out) for each in found for out in each.published),
    }

    def matches(message: OpenMessage) -> bool:
        return not terms.isdisjoint(search_terms(services.consumers.get(message.failed.consumer), message.delivery))

    dead, parked, blocked, duplicates, actions = await asyncio.gather(
        DeadLetters(services).search(matches, _MAX_DEAD_LETTERS, gaps),
        gaps.collect(ParkedEvents(services).search(terms, matches, _MAX_PARKED, gaps)),
        gaps.collect(_blocked(services, terms, gaps)),
        _duplicates(services, markers, gaps),
        gaps.collect(_actions(services, terms, gaps)),
    )
    failures = [*(_failure("dead-lettered", each) for each in dead), *(_failure("parked", each) for each in parked)]
    return History(sorted(chain(*map(_processing, found), failures, blocked, duplicates, actions)), search.documents)


def _failure(what: str, message: FailedMessage) -> Event:
    state = f" ({message.state})" if message.state else ""
    text = f"{message.name}{state}, message {message.message_id}, {message.reason}: {message.description}"
    return Event(message.since, message.consumer, what, text, message.message_id or "", failed=True)


async def _blocked(services: Services, terms: set[str], gaps: Gaps) -> list[Event]:
    if gaps.errors:  # the marker search failed, so do not query the database again
        return []
    return [
        Event(
            each.since, each.owner, "session blocked", f"{each.name}: {each.description}", each.message_id, failed=True
        )
        for each in await sessions.find(services)
        if terms & {each.partition, *(entry["messageId"] for entry in each.stored.body[AWAITED])}
    ]


async def _actions(services: Services, terms: Collection[str], gaps: Gaps) -> list[Event]:
    if not services.has_storage:
        return []
    events = []
    for each in await find_actions(services, terms, max_rows=_MAX_AUDIT_ROWS, gaps=gaps):
        parameters = f" {json.dumps(each.parameters, ensure_ascii=False)}" if each.parameters else ""
        text = f"{each.subject}{parameters}, outcome {each.outcome}, reason: {each.why}"
        events.append(
            Event(each.at, each.who, each.action, text, each.message_id, failed=each.outcome.startswith("failed"))
        )
    return events


async def _duplicates(services: Services, markers: Sequence[Marker], gaps: Gaps) -> list[Event]:
    try:
        found = await duplicate_deliveries(services, markers)
    except NoTelemetry as why:
        gaps.note(f"Duplicate deliveries are not shown (Application Insights: {why}).")
        return []
    return [
        Event(
            each.at,
            each.marker.consumer,
            "duplicate delivery",
            f"changed nothing: delivery {each.delivery_attempt}, attempt {each.attempt_id}, key {each.marker.key}",
            each.marker.message_id,
        )
        for each in found
    ]


def _processing(processing: Processing) -> Iterator[Event]:
    marker, expiry = processing.marker, processing.stored.expires_at
    parts = [
        f"message {marker.message_id}" + ("" if marker.source == ONCE else f" from {marker.source}"),
        f"delivery {marker.delivery_attempt}, attempt {marker.attempt_id}, key {marker.key}",
        *([] if marker.claim else [_result(marker)]),
        f"marker expires {moment(expiry)}" if expiry else "marker does not expire",
    ]
    who, id = marker.consumer, marker.message_id
    state, failed = _state(marker)
    yield Event(marker.processed_at, who, state, ", ".join(parts), id, failed=failed)
    for name, effect in marker.effects.items():
        text = f"completed: {json.dumps(effect.result, ensure_ascii=False)}" if effect.done else "outcome unknown"
        if effect.repeatable and effect.done:  # its result is not kept after the commit
            text = "completed"
        yield Event(effect.begun_at, who, f"effect {name}", text, id, failed=failed and not effect.done)
    for stored in processing.published:
        at, state, failed = _sending(stored)
        text = f"message {published_id(stored)} to {field_of(stored.body, 'destination')}, {state}"
        yield Event(at, who, "published", text, id, published_id(stored), failed)


def _result(marker: Marker) -> str:
    if marker.source == ONCE and isinstance(marker.result, str):
        return f"recorded {marker.result[:_MAX_RECORD]}{'…' * (len(marker.result) > _MAX_RECORD)}"
    return f"result {json.dumps(marker.result, ensure_ascii=False)}"


def _state(marker: Marker) -> tuple[str, bool]:
    match marker.claim:
        case None:
            return "processed", False
        case claim if claim.refusal:
            return claim.refusal.reason.value, True
        case claim if claim.is_live(datetime.now(UTC)):
            return "in progress", False
    return "not committed", True


def _sending(stored: Stored) -> tuple[datetime, str, bool]:
    if sent := stored.body.get("sentAt"):
        return datetime.fromisoformat(sent), "sent", False
    if refusal := stored.body.get("parked") or stored.body.get("refused"):
        return datetime.fromisoformat(refusal["at"]), f"refused: {refusal['reason']}, {refusal['description']}", True
    return datetime.fromtimestamp(stored.body["unsent"], UTC), "not sent yet", False
