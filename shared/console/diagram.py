"""Lays out the diagram of a message's history.

Each consumer or operator has a vertical lane, and each published message is an arrow between lanes.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Self

from ..operations.history.collection import Event
from ..operations.text import clipped, duration

_LEFT, _LANE, _TOP, _ROW = 210, 190, 30, 30
"""In pixels: the left margin, the width of a lane, the top margin and the height of an event."""
_LONGEST_GAP = 60
"""The extra space between two events grows with the logarithm of the time between them, up to this many pixels."""
_MAX_LABEL = 21
"""The maximum length of a label, in characters, without its ellipsis."""


@dataclass(frozen=True, slots=True)
class Point:
    """An event and its position in the diagram."""

    event: Event
    x: int
    """The x coordinate of the event's lane."""
    y: int
    """The y coordinate. Later events are further down."""
    label: str
    later: str
    """The time since the previous event, such as `+1.5 s`."""


@dataclass(frozen=True, slots=True)
class Diagram:
    """The layout of the history diagram. All coordinates and sizes are in pixels."""

    lanes: Sequence[tuple[int, str]]
    """The x coordinate and the label of each lane."""
    points: Sequence[Point]
    """The events, in causal order."""
    arrows: Sequence[tuple[Point, Point]]
    """The start and end of each arrow: where a message was published, and where a consumer first received it."""
    width: int
    height: int

    @classmethod
    def of(cls, events: Sequence[Event]) -> Self:
        """Lay out the events, which must be in causal order."""
        lanes = {who: _LEFT + number * _LANE for number, who in enumerate(dict.fromkeys(each.who for each in events))}
        points: list[Point] = []
        y, before = _TOP, None  # `before` is the latest time that is known.
        for event in events:
            gap = max(event.at - before, timedelta(0)) if before and event.time_known else timedelta(0)
            y += _ROW + min(_LONGEST_GAP, round(4 * math.log10(1 + gap / timedelta(milliseconds=1))))
            points.append(Point(event, lanes[event.who], y, clipped(event.what, _MAX_LABEL), _span(gap) if gap else ""))
            if event.time_known:
                before = max(event.at, before or event.at)
        arrows = [(start, end) for start in points if start.event.sends for end in _receptions(start, points)]
        width = _LEFT + len(lanes) * _LANE
        return cls([(x, clipped(who, _MAX_LABEL)) for who, x in lanes.items()], points, arrows, width, y + _ROW)


def _receptions(start: Point, points: Sequence[Point]) -> list[Point]:
    """Return the points at which each other consumer or operator first handled the message published at `start`."""
    first: dict[int, Point] = {}
    for point in points:
        if start.event.sends in (point.event.message_id, point.event.receives) and point.x != start.x:
            first.setdefault(point.x, point)
    return list(first.values())


def _span(gap: timedelta) -> str:
    milliseconds = gap.total_seconds() * 1000
    return f"+{milliseconds:.0f} ms" if milliseconds < 1000 else f"+{duration(gap, decimals=1)}"
