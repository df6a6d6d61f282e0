"""What a relay remembers between two sights of a message: what was acknowledged, and since when it is refused.

Kept in the process and lost with it: what is forgotten is sent again, or tried a little longer.
"""

from collections import OrderedDict
from collections.abc import Sequence

from ..idempotency import Clock, Unsent
from .sender import SendingRefused

_MOST = 10_000
"""Messages remembered; a page has a hundred."""

type _Version = tuple[str, str, str]


class Memory:
    """Of one relay."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._acknowledged: OrderedDict[_Version, None] = OrderedDict()
        self._marked: OrderedDict[_Version, None] = OrderedDict()
        self._doubted: OrderedDict[_Version, None] = OrderedDict()
        self._refused_since: OrderedDict[_Version | str, float] = OrderedDict()

    def acknowledged(self, entries: Sequence[Unsent]) -> None:
        """A broker has taken these; they are to be marked."""
        for entry in entries:
            _keep(self._acknowledged, _version(entry), None)
            self._refused_since.pop(_version(entry), None)
            self._refused_since.pop(entry.destination, None)

    def is_acknowledged(self, entry: Unsent) -> bool:
        """Whether a broker has taken it, in this process."""
        return _version(entry) in self._acknowledged

    def doubted(self, entries: Sequence[Unsent]) -> None:
        """These may be marked: the answer was lost."""
        for entry in entries:
            _keep(self._doubted, _version(entry), None)

    def is_doubted(self, entry: Unsent) -> bool:
        """Whether it may have been this process that has marked it."""
        return _version(entry) in self._doubted

    def is_final(self, entry: Unsent, refusal: SendingRefused) -> bool:
        """Whether a message that was refused just now will never be taken, as far as one can tell."""
        now = self._clock.monotonic()
        refused = entry.destination if refusal.is_of_destination else _version(entry)
        since = self._refused_since.get(refused, now)
        _keep(self._refused_since, refused, since)
        return now - since >= refusal.heals_within

    def is_marked(self, entry: Unsent) -> bool:
        """Whether this process has finished with it since it was read."""
        return _version(entry) in self._marked

    def forget(self, entry: Unsent) -> None:
        """It is marked."""
        _keep(self._marked, _version(entry), None)
        for memory in (self._acknowledged, self._doubted, self._refused_since):
            memory.pop(_version(entry), None)


def _keep[K, V](memory: OrderedDict[K, V], key: K, value: V) -> None:
    memory[key] = value
    if len(memory) > _MOST:
        memory.popitem(last=False)


def _version(entry: Unsent) -> _Version:
    """A message that is staged anew, after its retention window, is another."""
    return entry.partition, entry.id, entry.etag
