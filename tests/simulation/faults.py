"""What may go wrong where. A fault is an option of the schedule like any other, as long as the plan allows one more."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from shared.idempotency import Doubtful, TransientFailure

from .database import Outage, OutageInDoubt
from .process import READS_BEHIND, Point

if TYPE_CHECKING:
    from .world import World


@dataclass(frozen=True, slots=True)
class Fault:
    """One thing that may go wrong at a point."""

    name: str
    at: tuple[str, ...]
    """Kinds of points."""
    happen: Callable[["World", Point], None]
    possible: Callable[["World", Point], bool] = lambda world, point: True


def _throttled(world: "World", point: Point) -> None:
    kind = TransientFailure if point.kind in ("charge", "ask") else Outage
    world.go_on(point, error=kind("too many requests", retry_after=1.0))


def _doubt(point: Point, text: str) -> Doubtful:
    return OutageInDoubt(text) if point.kind == "commit" else Doubtful(text)


def _answer_lost(world: "World", point: Point) -> None:
    world.apply(point)
    world.go_on(point, error=_doubt(point, "the connection broke"))


def _request_lost(world: "World", point: Point) -> None:
    world.go_on(point, error=_doubt(point, "the connection broke"))


def _lands_late(world: "World", point: Point) -> None:
    world.late.append(point)
    world.go_on(point, error=_doubt(point, "timed out"))


def _stale(world: "World", point: Point) -> None:
    process = point.call.process
    process.behind[point.partition] = process.least(point), READS_BEHIND
    world.answer(point)


def _may_be_stale(world: "World", point: Point) -> bool:
    return point.call.process.least(point) < world.database.latest(point.partition)


def _crash(world: "World", point: Point) -> None:
    world.crash(point.call.process)


def _crash_on_the_way(world: "World", point: Point) -> None:
    world.late.append(point)
    world.crash(point.call.process)


def _crash_after(world: "World", point: Point) -> None:
    world.apply(point)
    world.crash(point.call.process)


def _settlement_lost(world: "World", point: Point) -> None:
    if not point.call.lock_lost:
        world.broker.give_back(point.call.copies)
    world.leave(point)


def _lock_lost(world: "World", point: Point) -> None:
    point.call.lock_lost = True
    world.broker.give_back(point.call.copies)


def _has_its_lock(world: "World", point: Point) -> bool:
    return not point.call.lock_lost


def _declined(world: "World", point: Point) -> None:
    world.payments.decline(point.order)
    world.go(point)


def _may_land_late(world: "World", point: Point) -> bool:
    return world.payments.takes_late_ones


FAULTS = (
    Fault("throttled", ("read", "commit", "claimed", "charge", "ask"), _throttled),
    Fault("answer lost", ("commit", "charge"), _answer_lost),
    Fault("request lost", ("commit", "charge"), _request_lost),
    Fault("commit lands late", ("commit",), _lands_late),
    Fault("stale reads", ("read",), _stale, _may_be_stale),
    Fault("crash before", ("read", "commit", "sleep", "claimed", "charge", "ask"), _crash),
    Fault("crash in the commit, which lands late", ("commit",), _crash_on_the_way),
    Fault("crash after the commit", ("commit",), _crash_after),
    Fault("crash before the settlement", ("settle",), _crash),
    Fault("settlement lost", ("settle",), _settlement_lost),
    Fault("lock lost", ("read", "commit", "sleep", "charge", "ask"), _lock_lost, _has_its_lock),
    Fault("declined", ("charge",), _declined),
    Fault("charge lands late", ("charge",), _lands_late, _may_land_late),
    Fault("crash in the charge, which lands late", ("charge",), _crash_on_the_way, _may_land_late),
    Fault("crash after the charge", ("charge",), _crash_after),
)
_KINDS = ("read", "claimed", "commit", "sleep", "charge", "ask", "settle")
AT = {kind: [fault for fault in FAULTS if kind in fault.at] for kind in _KINDS}
