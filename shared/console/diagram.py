"""Lays out a message history: a lane for each consumer or operator, and an arrow for each published message."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Self

from ..operations.history import Event

_LEFT, _LANE, _TOP, _ROW = 210, 190, 30, 30
"""Pixels: before the first lane, of a lane, above the first event, and of an event."""
_LONGEST_GAP = 60
"""Pixels more, at most, between two events: a day is longer than a second, but not as many times."""
_LETTERS = 22
"""What fits beside a point."""


@dataclass(frozen=True, slots=True)
class Point:
    """An event in the picture."""

    event: Event
    """Which."""
    x: int
    """Of its lane."""
    y: int
    """Further down is later."""
    label: str
    """Stands beside it."""
    later: str
    """How long after the one before it."""


@dataclass(frozen=True, slots=True)
class Diagram:
    """Lanes, points, and lines between them."""

    lanes: Sequence[tuple[int, str]]
    """Where each is, and whose."""
    points: Sequence[Point]
    """In the order of time."""
    arrows: Sequence[tuple[Point, Point]]
    """From where a message was published to what became of it."""
    width: int
    """Pixels."""
    height: int
    """Pixels."""

    @classmethod
    def of(cls, events: Sequence[Event]) -> Self:
        """`events`: in the order of time."""
        lanes = {who: _LEFT + number * _LANE for number, who in enumerate(dict.fromkeys(each.who for each in events))}
        points: list[Point] = []
        y, before = _TOP, None
        for event in events:
            gap = event.at - before if before else timedelta(0)
            y += _ROW + min(_LONGEST_GAP, round(4 * math.log10(1 + gap / timedelta(milliseconds=1))))
            points.append(Point(event, lanes[event.who], y, _short(event.what), _span(gap) if before else ""))
            before = event.at
        arrows = [(start, end) for start in points if start.event.sends for end in _heard(start, points)]
        width = _LEFT + len(lanes) * _LANE
        return cls([(x, _short(who)) for who, x in lanes.items()], points, arrows, width, y + _ROW)


def _heard(start: Point, points: Sequence[Point]) -> list[Point]:
    """The first event of each lane that is about the message which was published."""
    first: dict[int, Point] = {}
    for point in points:
        if point.event.message_id == start.event.sends and point.x != start.x:
            first.setdefault(point.x, point)
    return list(first.values())


def _short(text: str) -> str:
    return text if len(text) <= _LETTERS else f"{text[: _LETTERS - 1]}…"


def _span(gap: timedelta) -> str:
    seconds = gap.total_seconds()
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)):
        if seconds >= length:
            return f"+{seconds / length:.1f} {unit}"
    return f"+{seconds * 1000:.0f} ms"
