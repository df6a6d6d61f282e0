"""Remembers, between send attempts, which outbox messages a broker has accepted and how long it has refused others.

This state is lost when the process ends. A message may then be sent again, or be retried for longer before it is parked
(saved for an operator).
"""

from collections import OrderedDict
from collections.abc import Sequence

from ..idempotency import Clock, Unsent
from .sender import SendingRefused

_MAX_ENTRIES = 10_000
"""The maximum size of each dictionary in `Memory`. It is far above the 100 documents in one change feed page."""

type _Version = tuple[str, str, str]


class Memory:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._acknowledged: OrderedDict[_Version, None] = OrderedDict()
        self._marked: OrderedDict[_Version, None] = OrderedDict()
        self._doubted: OrderedDict[_Version, None] = OrderedDict()
        self._refused_since: OrderedDict[_Version | str, float] = OrderedDict()

    def acknowledged(self, entries: Sequence[Unsent]) -> None:
        """Remember that a broker accepted these messages, so that a retry only updates their outbox documents."""
        for entry in entries:
            _keep(self._acknowledged, _version(entry), None)
            self._refused_since.pop(_version(entry), None)
            self._refused_since.pop(entry.destination, None)

    def is_acknowledged(self, entry: Unsent) -> bool:
        """Whether this process has sent the message but not yet recorded that in its outbox document."""
        return _version(entry) in self._acknowledged

    def doubted(self, entries: Sequence[Unsent]) -> None:
        """Remember that the update of these outbox documents got no response, so it may or may not have succeeded."""
        for entry in entries:
            _keep(self._doubted, _version(entry), None)

    def is_doubted(self, entry: Unsent) -> bool:
        """Whether this process tried to update the message's outbox document and got no response."""
        return _version(entry) in self._doubted

    def is_final(self, entry: Unsent, refusal: SendingRefused) -> bool:
        """Record that the broker refused the message. Return True if refusals have lasted too long to keep retrying."""
        now = self._clock.monotonic()
        refused = entry.destination if refusal.is_of_destination else _version(entry)
        since = self._refused_since.get(refused, now)
        _keep(self._refused_since, refused, since)
        return now - since >= refusal.heals_within

    def is_marked(self, entry: Unsent) -> bool:
        """Whether this process knows that the message's send result is already recorded in its outbox document."""
        return _version(entry) in self._marked

    def forget(self, entry: Unsent) -> None:
        """Remember that the message's send result is recorded in the store, and drop its retry state."""
        _keep(self._marked, _version(entry), None)
        for memory in (self._acknowledged, self._doubted, self._refused_since):
            memory.pop(_version(entry), None)


def _keep[K, V](memory: OrderedDict[K, V], key: K, value: V) -> None:
    memory[key] = value
    if len(memory) > _MAX_ENTRIES:
        memory.popitem(last=False)


def _version(entry: Unsent) -> _Version:
    """Return a message's key. It includes the ETag, because a document id can be reused after the document expires."""
    return entry.partition, entry.id, entry.etag
