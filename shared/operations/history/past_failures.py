"""Restores the failures that a repair has removed from their lists, from what the audit trail keeps of them."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from ..audit.trail import Action, Failure
from ..failed_messages.model import FailedMessage
from ..message_ids import listed
from .timeline import Event, Link

type _Identified = tuple[str, datetime]
"""A message's name, and the `since` of its failure. A parked or outbox message can fail again under the same name."""


def past_failures(actions: Sequence[tuple[Action, Event]], stored: Sequence[FailedMessage]) -> Iterator[Link]:
    """Yield each recorded failure that none of the `stored` messages shows, with the first action on it.

    `actions` has each action with its event, oldest first.
    """
    recorded: dict[_Identified, Link] = {}
    repair_began: dict[tuple[str, str], datetime] = {}
    for action, event in actions:
        places = _places(action)
        began = min([action.at, *(repair_began[place] for place in places if place in repair_began)])
        if action.failure:
            recorded.setdefault((action.subject, action.failure.since), (_event(action.failure, action, began), event))
            for place in places:
                repair_began.pop(place, None)
        else:
            repair_began |= dict.fromkeys(places, began)

    times = defaultdict[str, list[datetime]](list)
    for name, since in recorded:
        times[name].append(since)
    for message in stored:
        # The row of a settled event has lost its time, and describes the latest failure.
        since = max(times[message.name], default=message.since) if message.state else message.since
        recorded.pop((message.name, since), None)

    yield from recorded.values()


def _places(action: Action) -> set[tuple[str, str]]:
    """Return values that all actions on one message share, whether they name its dead letter or its external calls."""
    ids = (action.identifiers.keys | {action.message_id}) - {""}
    return {(id, partition) for id in ids for partition in action.partitions or [""]}


def _event(failure: Failure, action: Action, repair_began: datetime) -> Event:
    """Service Bus does not record when it dead-letters a message, so that event goes just before its repair."""
    is_time_known = failure.kind != "dead-lettered"
    cause = failure.cause or "the cause has been purged"
    return Event(
        failure.since if is_time_known else repair_began - timedelta.resolution,
        failure.owner,
        failure.kind,
        f"{action.subject}, message {action.message_id}, {cause}",
        action.message_id,
        failed=True,
        summary=f"{cause} ({action.subject})",
        time_known=is_time_known,
        partition=listed(action.partitions),
    )
