"""Draws the events, and the faults that they meet."""

from dataclasses import dataclass
from math import inf

from shared.idempotency import Refused, TransientFailure

FUNCTIONS = ["partition", "parse", "validator", "identity", "fingerprint", "meaning", "entity_id", "subject_from"]
ERRORS = [RuntimeError, KeyError, ConnectionError, TransientFailure, Refused]


@dataclass(frozen=True)
class Period:
    start: float
    seconds: float

    def __contains__(self, time):
        return self.start <= time < self.start + self.seconds


@dataclass(frozen=True)
class Fault:
    function: str
    event: int
    error: type
    period: Period


@dataclass(frozen=True)
class LookUp:
    """A function that fails for an event until an earlier event has committed."""

    function: str
    event: int
    needs: int
    error: type


@dataclass(frozen=True)
class Scenario:
    orders: list[str]
    """The logical partition of each event. The last event arrives in a second batch."""
    faults: list[Fault]
    has_effects: bool
    outage: Period | None
    loses_responses: bool
    """Whether the first commit during the outage is stored, although it fails."""
    restart_at: float | None
    look_ups: tuple[LookUp, ...] = ()


def draw(choices):
    def one_of(options):
        return options[choices.pick(len(options))]

    def period(durations):
        return Period(one_of([0, 0, 0, 0.5, 5, 45]), one_of(durations))

    def look_ups():
        function = one_of(["partition", "parse"])
        error = one_of([TransientFailure, KeyError])
        events = [event for event in range(1, len(orders)) if choices.pick(2)]
        return tuple(LookUp(function, event, choices.pick(event), error) for event in events)

    orders = [one_of(["o1", "o2", "o3"]) for _ in range(3 + choices.pick(7))]
    faults = [
        Fault(
            function="handler" if choices.pick(3) == 2 else one_of(FUNCTIONS),
            event=choices.pick(len(orders)),
            error=one_of(ERRORS),
            period=period([0.5, 2, 10, 30, 100, 600, inf]),
        )
        for _ in range(1 + choices.pick(4))
    ]
    return Scenario(
        orders=orders,
        faults=faults,
        has_effects=choices.pick(4) == 3 and all(fault.function != "entity_id" for fault in faults),
        outage=period([2, 30, 200]) if choices.pick(3) == 2 else None,
        loses_responses=bool(choices.pick(2)),
        restart_at=one_of([None, None, 10, 70, 400]),
        look_ups=look_ups() if choices.pick(2) else (),
    )
