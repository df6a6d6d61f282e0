"""Defines the events of a message's history, and puts them in causal order."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from heapq import heapify, heappop, heappush

from ..message_ids import shortened


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """One entry in a message's history, such as its processing or an operator's action on it."""

    at: datetime
    who: str
    """The name of the consumer or operator that acted."""
    what: str
    """A label of one or two words, such as `processed`."""
    text: str
    """Everything that is known about the event, with its ids and hashes."""
    message_id: str = ""
    sends: str = ""
    """For a `published` or `sent` event, the id of the outgoing message."""
    failed: bool = False
    summary: str = ""
    """A short form of `text` that begins with the cause or result. The default is `text`."""
    time_known: bool = True
    """If false, nothing recorded when the event happened, and `at` only places it among the others."""
    partition: str = ""
    """Empty for an event from the logs, which name no partition. Another partition can have the same message id."""
    is_listed: bool = field(default=False, repr=False)
    """Whether the message is still among the dead letters or the parked events."""
    receives: str = field(default="", repr=False)
    """The id under which the message was published, if `message_id` is its identity instead."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "summary", shortened(self.summary or self.text))


type Link = tuple[Event, Event]
"""An event, and another that is known to have happened after it."""


def in_causal_order(events: Iterable[Event], links: Iterable[Link]) -> Sequence[Event]:
    """Sort events by time, except that none precedes an event that is linked before it.

    Times alone are not enough, because they come from several clocks, and some are not recorded at all.
    """
    ordered = sorted(events)
    place = {id(event): number for number, event in enumerate(ordered)}
    before, after = defaultdict[int, set[int]](set), defaultdict[int, set[int]](set)
    for earlier, later in links:
        before[place[id(later)]].add(place[id(earlier)])
        after[place[id(earlier)]].add(place[id(later)])
    waiting = {number for number in range(len(ordered)) if before[number]}
    heapify(ready := [number for number in range(len(ordered)) if number not in waiting])
    result: list[Event] = []
    while ready or waiting:
        # Handlers that choose their own message ids can publish each other's, so the links may form a cycle.
        number = heappop(ready) if ready else min(waiting)
        waiting.discard(number)
        event = ordered[number]
        result.append(event if event.time_known or not result else replace(event, at=max(event.at, result[-1].at)))
        for following in after[number] & waiting:
            before[following].discard(number)
            if not before[following]:
                waiting.remove(following)
                heappush(ready, following)
    return result
