"""Decides whether a message may be older than its marker. Every command that sends or replays a message asks this.

A marker that has expired looks like one that never existed. So a missing marker shows that a message is new only if
no copy of it can have been processed a whole retention ago.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import Any

from ....idempotency import Clock, EntityAsMarker, IdempotentConsumer, InboxMarker, Marker, Reason
from ..causes import is_version_conflict
from ..model import FailedMessage


class Doubt(Enum):
    """Why a message without a marker may have been processed. The value says so to an operator."""

    EXPIRED = "It is older than the marker retention. If a copy of it was processed, it is applied twice."
    ENTITY_DELETED = (
        "It is older than the marker retention. If its entity was created and has been deleted, it is applied twice."
    )
    ID_REUSED = (
        "The message that first used its id has no marker now. If it is a copy of that one, it is applied twice."
    )


@dataclass(frozen=True, slots=True)
class KeyLifetime:
    """What the age of a `once` function's message is judged by. A consumer has the same fields."""

    placement: InboxMarker
    earlier_retention: timedelta | None
    clock: Clock


type Owner = IdempotentConsumer[Any] | KeyLifetime


def assured_retention(owner: Owner) -> timedelta | None:
    """Return how long every marker of `owner` has lasted, even one from before its retention was raised."""
    placement = owner.placement
    if not isinstance(placement, InboxMarker | EntityAsMarker) or placement.retention is None:
        return None

    current = placement.retention.duration
    return current if owner.earlier_retention is None else min(current, owner.earlier_retention)


def doubt_about(owner: Owner, since: datetime | None, *, had_marker: bool = False) -> Doubt | None:
    """Return why a message for which `owner` has no marker may have been processed, or None if nothing suggests that.

    `since` is the earliest time at which the message is known to have existed. `had_marker` says that its key had a
    marker then, which can be much older than the message.
    """
    retention = assured_retention(owner)
    if retention is None:
        return None

    if since and owner.clock.now() - since >= retention:
        return Doubt.EXPIRED if isinstance(owner.placement, InboxMarker) else Doubt.ENTITY_DELETED
    return Doubt.ID_REUSED if had_marker else None


def doubt_about_failed(owner: Owner, message: FailedMessage, *, ignores_mismatch: bool = False) -> Doubt | None:
    """Apply `doubt_about` to a failed message.

    `ignores_mismatch` is for an operator who compares a mismatch with the first message, or has edited it as no copy.
    """
    is_mismatch = message.reason == Reason.FINGERPRINT_MISMATCH
    has_reused_id = is_mismatch and not is_version_conflict(message.reason, message.description)
    since = min(message.since, message.enqueued_at or message.since)
    return doubt_about(owner, since, had_marker=has_reused_id and not ignores_mismatch)


def rules_out_doubt(marker: Marker) -> bool:
    """Whether a message's marker makes its age irrelevant: it is finished, or its open claim shows that it is not."""
    return marker.claim is None or not marker.claim.is_final
