"""Narrows down records in memory by their search terms, so that a search for many ids does not scan all for each."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence

from ..audit.trail import MAX_TERM


class Index[T]:
    """Terms are compared by their start, because the audit trail stores no more. The caller checks each candidate."""

    def __init__(self, records: Sequence[T], terms_of: Callable[[T], Iterable[str]]) -> None:
        self._records = records
        self._positions = defaultdict[str, list[int]](list)
        for position, record in enumerate(records):
            for term in terms_of(record):
                self._positions[term[:MAX_TERM]].append(position)

    def __iter__(self) -> Iterator[T]:
        return iter(self._records)

    def candidates(self, terms: Iterable[str]) -> list[T]:
        """Return the records that may have one of these terms, in their original order."""
        positions = {position for term in terms for position in self._positions.get(term[:MAX_TERM], ())}
        return [self._records[position] for position in sorted(positions)]
