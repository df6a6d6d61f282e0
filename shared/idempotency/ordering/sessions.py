"""Decides what happens to the later messages of a session after one of its messages is rejected.

A broker delivers a session in order, but after it dead-letters the third message it still delivers the fourth. The
missing messages are therefore recorded in a session document, in the same partition as the documents that the messages
change. Public names and the stored format call a session a "line".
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
from ..storage.store import Document

AWAITED = "awaited"
"""The field of the session document that lists, in order, the messages to resubmit before any other can run."""
PASSED_OVER = "passedOver"
"""The field of the session document that lists the missing messages that do not block the session."""
_WITH_BODY_HASH = 2
"""The schema version of a document whose entries may have `bodyHash`. Version 1 documents have no version field."""
REPLACES = "replacesMessageId"
"""The application property that holds the old id of a message resubmitted under a new id, or "" if it had none."""
_MAX_MISSING = 1000
"""The maximum number of missing messages that one session records, which takes about 200 KB.

Beyond this limit, a blocked session abandons messages instead of rejecting them. One that goes on forgets the oldest.
"""


class LineFull(TransientFailure):
    """The session document cannot record another missing message."""


class AfterRejection(StrEnum):
    """What happens to a session's later messages after one is rejected."""

    STOP = "stop"
    """Later messages are rejected as `Blocked`, and must be resubmitted in order after the rejected message.

    This setting costs one read for each message.
    """
    GO_ON = "go on"
    """Later messages are processed. The gap is recorded and reported."""


@dataclass(frozen=True, slots=True)
class Line:
    """The settings for processing a session in order. The broker must deliver one message of a partition at a time."""

    max_deliveries: int
    """The entity's `MaxDeliveryCount`. A failing last delivery is rejected, so that the gap is recorded."""
    after_rejection: AfterRejection = AfterRejection.STOP
    """What happens to later messages after one is rejected."""


def position(missing: Sequence[Mapping[str, Any]], key: str, delivery: Delivery) -> int | None:
    """Return a message's index among the missing ones, or None. `key` is its key digest, or "" if it has no key."""
    id, replaces = delivery.message_id, delivery.properties.get(REPLACES)

    def is_same(entry: Mapping[str, Any]) -> bool:
        if key and entry["key"]:
            return bool(entry["key"] == key)
        return bool(entry["messageId"] == id if id else entry.get("bodyHash") == _body_hash(delivery))

    same = [index for index, entry in enumerate(missing) if is_same(entry)]
    replaced = [index for index, entry in enumerate(missing) if (entry["messageId"] or "") == replaces]
    return next(iter(same or replaced), None)


def _body_hash(delivery: Delivery) -> str:
    """Return a hash that distinguishes messages that have no id."""
    return hashlib.sha256(delivery.body).hexdigest()[:16]


async def keep_in_line(line: Line, consumer: str, key: str, work: UnitOfWork) -> None:
    """Raise `Blocked` if the session is waiting for another message. `key` is the digest of this message's key.

    If this is the first awaited message, stage its removal from the session document.
    """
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
    """Return the session document with this message recorded as missing, or None if it is already recorded.

    Raises `LineFull` if a blocked session has too many missing messages.
    """
    empty = {"id": line_id(consumer), "type": "line", "consumer": consumer, AWAITED: [], PASSED_OVER: []}
    body: dict[str, Any] = dict(document.body) if document else empty
    field = AWAITED if line.after_rejection is AfterRejection.STOP else PASSED_OVER
    entries = list(body[field])
    entry = {"messageId": delivery.message_id, "key": key, "reason": reason.value}
    if not (key or delivery.message_id):
        entry["bodyHash"] = _body_hash(delivery)
        body["lineSchema"] = _WITH_BODY_HASH
    index = position(entries, key, delivery)
    if index is None:
        if field == AWAITED and len(entries) == _MAX_MISSING:
            raise LineFull(f"The session already has {_MAX_MISSING} missing messages. Resubmit or unblock.")
        entries = [*entries, entry][-_MAX_MISSING:]
    elif (entries[index]["key"], entries[index]["messageId"]) == (key, delivery.message_id):
        return None
    else:
        entries[index] = entry
    return body | {field: entries}


def without_done(document: Document | None, key: str, delivery: Delivery, *, copy: bool) -> dict[str, Any] | None:
    """Return the session document without an awaited message that ended as a duplicate (`copy`) or as stale.

    Return None if the session was not waiting for this message.
    """
    if document is None or (index := position(document.body[AWAITED], key, delivery)) is None:
        return None
    awaited = list(document.body[AWAITED])
    entry = awaited.pop(index)
    # A duplicate does not fill the gap of a different message that reused its id, or of a message without an id.
    reused = entry["reason"] == Reason.FINGERPRINT_MISMATCH and entry["key"] == key
    if copy and (reused or not (entry["key"] or entry["messageId"])):
        return None
    return {**document.body, AWAITED: awaited}


def line_id(consumer: str) -> str:
    """Return the id of the session document. Each partition has at most one for each consumer."""
    return "line-" + hashlib.sha256(json.dumps([consumer]).encode()).hexdigest()[:40]
