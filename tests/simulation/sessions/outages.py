"""Makes the app's functions other than its handler fail for some messages, as if a schema registry were down."""

from dataclasses import dataclass
from math import inf

from shared.idempotency import TransientFailure
from tests.support.effect_bench import LoopClock

FUNCTIONS = ("partition", "parse", "identity", "subject_from", "meaning")
KINDS = ("brief", "transient", "until rejected")
_MOST_PER_SESSION = 4


class RegistryError(Exception):
    """An exception that the library does not know."""


@dataclass
class _Outage:
    """One function's failure for one step of one queued message."""

    error: type[Exception]
    seconds: float
    healthy_calls: int
    """The library calls a function several times for a message, and the outage can begin between any two calls."""
    began_at: float = inf

    def fails_call(self):
        self.healthy_calls -= 1
        if self.healthy_calls >= 0:
            return False
        now = LoopClock().monotonic()
        self.began_at = min(self.began_at, now)
        return now - self.began_at <= self.seconds


class Outages:
    def __init__(self, world):
        self._world = world
        self._outages = {}
        self._left = dict.fromkeys(world.steps, _MOST_PER_SESSION)
        self.failed_calls = 0

    def end(self):
        """Let no further outage begin."""
        self._left = dict.fromkeys(self._left, 0)

    def unreliable(self, name, function):
        """Return the function as the workers see it. The operators' commands are not affected."""

        def call(delivery):
            outage = self._outage_for(name, delivery)
            if outage and outage.fails_call():
                self.failed_calls += 1
                self._world.reached.add(f"{name} failed")
                raise outage.error("The registry is down.")
            return function(delivery)

        return call if name in self._world.scenario.failing else function

    def _outage_for(self, name, delivery):
        step = self._world.step_of(delivery)
        place = name, self._world.broker.sessions[step.session][0].sequence_number, step.number
        if place not in self._outages:
            self._outages[place] = self._draw(name, step)
        return self._outages[place]

    def _draw(self, name, step):
        """A step that also has a fault of its own is the most likely to be hit."""
        random = self._world.random
        if not self._left[step.session] or random.random() > (0.5 if step.fault else 0.1):
            return None

        self._left[step.session] -= 1
        self._world.independence.note_failure(step.session)
        outage = _Outage(*self._error_and_seconds(name, step), healthy_calls=random.choice((0, 0, 0, 1, 2)))
        self._world.note(step.session, [step.number], name, "will raise", outage.error.__name__, outage.seconds)
        return outage

    def _error_and_seconds(self, name, step):
        """Leave out what the manual lists under "Gaps that the app cannot record"."""
        scenario = self._world.scenario
        shares_ids = scenario.message_ids in ("shared", "numbered")
        is_needed_for_gap = name == "partition" or (shares_ids and name != "meaning")

        if scenario.outage == "brief":
            is_valid = step.fault in (None, "refused") and not scenario.ids.endswith("declared late")
            return ConnectionError if is_needed_for_gap and not is_valid else RegistryError, 2

        # If both were dead-lettered, two messages with one key would count as copies of each other.
        is_id_reused = "reused id" in (scenario.first, *scenario.others)
        shares_key = is_id_reused and (step.number == 0 or step.fault == "reused id")
        if scenario.outage == "transient" or is_needed_for_gap or shares_key:
            return TransientFailure, self._world.random.choice((2, 20, 100))
        return RegistryError, inf
