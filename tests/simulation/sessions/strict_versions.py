"""Gives steps their strict versions, and lets some of them come late or never reach the app."""

from collections import Counter
from math import inf

from .oracle import next_turn

LATE = {"late": 2, "very late": inf}
"""How many later messages overtake the version. It is sent during the repair at the latest."""
DEAD_LETTERED = {"expired": "TTLExpiredException", "used up": "MaxDeliveryCountExceeded"}
DELAYS = (*LATE, *DEAD_LETTERED)
VERSION_FAULTS = (*DELAYS, "wrong", "refused")
"""The handler refuses a "wrong" version until an operator replaces its body."""
_ENTITIES = {"one entity": ("a",), "mixed": ("a", "a", "b", None)}
"""None is the type that has no versions."""


class StrictVersions:
    def __init__(self, world):
        self._world = world
        self._latest = Counter()
        self._held_back = []

    def assign(self, step):
        """Choose the step's entity, and give it the next version. Other partitions use the same entities."""
        entities = _ENTITIES.get(self._world.scenario.versions)
        if not entities or step.fault in ("unwanted", "unknown"):  # No handler counts the versions of these types.
            return

        name = entities[0] if step.fault in (*DELAYS, "wrong") else self._world.random.choice(entities)
        if name:
            self._latest[step.session, name] += 1
            step.entity = self._world.layout.prefix_of(step.session) + name
            step.version = self._latest[step.session, name]

    def hold_back(self, step):
        step.turn = inf
        self._held_back.append(step)

    def send_overtaken(self, session):
        """Send the session's late versions that enough messages have overtaken."""
        produced = len(self._world.steps[session])
        for step in list(self._held_back):
            if step.session == session and produced - step.number > LATE[step.fault]:
                self._send(step)

    def send_remaining(self):
        for step in list(self._held_back):
            self._send(step)

    def _send(self, step):
        self._held_back.remove(step)
        step.turn = next_turn()
        step.first_delivery = self._world.broker.send(step.session, *step.sent_as)
