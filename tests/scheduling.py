"""How `pytest -n N --dist loadfile` divides the test files among its processes."""

import re

from xdist.scheduler import LoadFileScheduling

GROUPS = (
    "acceptance/test_(crashes|http|orders|outbox.py|payments|prices|replay|sessions|stock|stream)",
    "distribution/",
    "acceptance/test_runbook",
    "simulation/test_schedules_together",
    "acceptance/test_(bulk|console|operators)",
    "local/host/",
    "simulation/test_schedules_apart",
    "unit/ops/",
    "contract/",
    "local/demo/",
    "simulation/",
)
"""The files that a pattern matches run in one process, so their stack, Azurite or wheel is set up once.

The groups are long and start first. Those that mostly wait alternate with those that compute. All other files follow
one by one, in the order of their names.
"""


def rank(nodeid):
    return next((n for n, pattern in enumerate(GROUPS) if re.match(f"tests/{pattern}", nodeid)), len(GROUPS))


class GroupScheduling(LoadFileScheduling):
    def _split_scope(self, nodeid):
        return (*GROUPS, super()._split_scope(nodeid))[rank(nodeid)]
