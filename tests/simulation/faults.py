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


def _after(seconds: float) -> Callable[["World", Point], None]:
    """The event loop's time passes, and the response arrives in the same iteration as the timers that are due."""

    def happen(world: "World", point: Point) -> None:
        world.advance_loop(seconds)
        world.go(point)

    return happen


def _cancelled(world: "World", point: Point) -> None:
    world.cancel_a_call(point.call.process, iterations=0)


def _cancelled_after(world: "World", point: Point) -> None:
    """The cancellation arrives while the response is being handled, for example while a turn is passed on."""
    world.go(point)
    world.cancel_a_call(point.call.process, iterations=world.choices.pick(6))


def _outage(world: "World", point: Point) -> None:
    world.begin_outage()
    world.go(point)


def _is_contended(world: "World", point: Point) -> bool:
    return world.plan.is_contended


def _has_a_queue(world: "World", point: Point) -> bool:
    return world.plan.queue is not None


FAULTS = (
    Fault("throttled", ("read", "bookmark", "commit", "claimed", "charge", "ask"), _throttled),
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
    Fault("charge lands late", ("charge",), _lands_late),
    Fault("crash in the charge, which lands late", ("charge",), _crash_on_the_way),
    Fault("crash after the charge", ("charge",), _crash_after),
    Fault("slow response", ("read", "hang"), _after(0.15), _is_contended),
    Fault("very slow response", ("read", "commit", "hang"), _after(1.0), _is_contended),
    Fault("a call is cancelled", ("read", "commit", "hang"), _cancelled, _is_contended),
    Fault("a call is cancelled after a response", ("read", "commit"), _cancelled_after, _is_contended),
    Fault("outage", ("read", "commit"), _outage, _has_a_queue),
)
_KINDS = ("read", "bookmark", "claimed", "commit", "sleep", "hang", "charge", "ask", "settle")
AT = {kind: [fault for fault in FAULTS if kind in fault.at] for kind in _KINDS}
