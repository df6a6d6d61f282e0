"""Computes the bars of the throughput chart."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Self

from ..operations.text import age

_BARS = 30


@dataclass(frozen=True, slots=True)
class Chart:
    counts: Sequence[int]
    """The number of messages for each bar, oldest first. All bars cover time intervals of the same length."""
    span: str
    interval: str

    @classmethod
    def of(cls, times: Iterable[datetime], since: datetime, now: datetime) -> Self:
        """Divide the period from `since` to `now` into equal intervals, and count the timestamps in each.

        A timestamp after `now`, caused by clock skew, is counted in the last interval.
        """
        interval, counts = max(now - since, timedelta(seconds=1)) / _BARS, [0] * _BARS
        for at in times:
            if at >= since:
                counts[min((at - since) // interval, _BARS - 1)] += 1
        return cls(counts, age(since, now), f"{interval.total_seconds():.2g} s")

    @property
    def peak(self) -> int:
        return max(self.counts)
