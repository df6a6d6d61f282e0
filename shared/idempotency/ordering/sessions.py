"""Messages that build on each other: what happens to those behind one that was refused.

A broker keeps a line in order, a session for instance, and then dead-letters its third message and delivers the fourth
as if nothing had happened. So the line remembers what it lacks, beside the documents that its messages work on.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from ..documents.unit_of_work import UnitOfWork
from ..errors import Blocked, Reason, TransientFailure
from ..identity.delivery import Delivery
from ..store import Document

AWAITED = "awaited"
"""Member of the line's document: what has to be sent again before anything else runs, in this order."""
PASSED_OVER = "passedOver"
"""Member of the line's document: what is missing and nobody waits for."""
_WITH_BODY_HASH = 2
"""Version of a document whose entries may have `bodyHash`. Version 1 is not marked."""
REPLACES = "replacesMessageId"
"""Application property of a message resubmitted under a new id: its old id, or "" if it had none."""
_MOST_MISSING = 1000
"""Kept of one line, in some 200 KB. A line that lacks more gives its messages back instead."""


class LineFull(TransientFailure):
    """The line cannot record another missing message."""


class AfterRejection(StrEnum):
    """What happens to a session's later messages after one is rejected."""

    STOP = "stop"
    """They are rejected as `Blocked` and must be resubmitted in order, after the rejected one. Costs one read for each
    message."""
    GO_ON = "go on"
    """They are processed. The gap is recorded and reported."""


@dataclass(frozen=True, slots=True)
class Line:
    """Ordered processing of a session. The broker must deliver one message of a partition at a time."""

    max_deliveries: int
    """The entity's `MaxDeliveryCount`. A failing last delivery is rejected, so that the gap is recorded."""
    after_rejection: AfterRejection = AfterRejection.STOP
    """What happens to later messages after one is rejected."""


def position(missing: Sequence[Mapping[str, Any]], key: str, delivery: Delivery) -> int | None:
    """A message's index among the missing ones, or None. `key`: digest of its key, "" if it has none."""
    id, replaces = delivery.message_id, delivery.properties.get(REPLACES)

    def is_same(entry: Mapping[str, Any]) -> bool:
        if key and entry["key"]:
            return bool(entry["key"] == key)
        return bool(entry["messageId"] == id if id else entry.get("bodyHash") == _body_hash(delivery))

    same = [index for index, entry in enumerate(missing) if is_same(entry)]
    replaced = [index for index, entry in enumerate(missing) if (entry["messageId"] or "") == replaces]
    return next(iter(same or replaced), None)


def _body_hash(delivery: Delivery) -> str:
    """Tells messages without an id apart."""
    return hashlib.sha256(delivery.body).hexdigest()[:16]


async def keep_in_line(line: Line, consumer: str, key: str, work: UnitOfWork) -> None:
    """Let a message run only if it is its turn. `key`: digest of the message's key. Raises `Blocked`."""
    if line.after_rejection is not AfterRejection.STOP:
        return
    document = await work.get(line_id(consumer), for_update=True)
    if document is None or not document[AWAITED]:
        return
    first, *rest = document[AWAITED]
    if position(document[AWAITED], key, work.origin.delivery) != 0:
        why = f"Message {first['messageId']} of this session was rejected as {first['reason']}"
        raise Blocked(f"{why}. Resubmit that message first, or unblock the session.")
    work.replace(document | {AWAITED: rest})


def with_missing(
    document: Document | None, line: Line, consumer: str, key: str, delivery: Delivery, reason: Reason
) -> dict[str, Any] | None:
    """What is kept of a line once another message is missing from it; None where that is written down already.

    Raises `TransientFailure` when the line lacks too many.
    """
    of_nothing = {"id": line_id(consumer), "type": "line", "consumer": consumer, AWAITED: [], PASSED_OVER: []}
    body: dict[str, Any] = dict(document.body) if document else of_nothing
    which = AWAITED if line.after_rejection is AfterRejection.STOP else PASSED_OVER
    entries = list(body[which])
    entry = {"messageId": delivery.message_id, "key": key, "reason": reason.value}
    if not (key or delivery.message_id):
        entry["bodyHash"] = _body_hash(delivery)
        body["lineSchema"] = _WITH_BODY_HASH
    index = position(entries, key, delivery)
    if index is None:
        if len(entries) == _MOST_MISSING:
            raise LineFull(f"The session already has {_MOST_MISSING} missing messages. Resubmit or unblock.")
        entries.append(entry)
    elif (entries[index]["key"], entries[index]["messageId"]) == (key, delivery.message_id):
        return None
    else:
        entries[index] = entry
    return body | {which: entries}


def without_done(document: Document | None, key: str, delivery: Delivery, *, copy: bool) -> dict[str, Any] | None:
    """What is kept of a line once an awaited message ends as a duplicate (`copy`) or as stale; None if not awaited."""
    if document is None or (index := position(document.body[AWAITED], key, delivery)) is None:
        return None
    awaited = list(document.body[AWAITED])
    entry = awaited.pop(index)
    # A copy of the id's first user is not the message that reused the id, nor is a copy the next message without one.
    reused = entry["reason"] == Reason.FINGERPRINT_MISMATCH and entry["key"] == key
    if copy and (reused or not (entry["key"] or entry["messageId"])):
        return None
    return {**document.body, AWAITED: awaited}


def line_id(consumer: str) -> str:
    """Id of the document that says what a line lacks; a partition has one line of a consumer."""
    return "line-" + hashlib.sha256(json.dumps([consumer]).encode()).hexdigest()[:40]
