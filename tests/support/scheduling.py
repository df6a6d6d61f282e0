"""Divides the test files among the processes of `pytest -n N --dist loadfile`."""

import re

from xdist.scheduler import LoadFileScheduling

GROUPS = (
    "acceptance/test_(crashes|http|orders|outbox.py|payments|prices|replay|sessions|stock|stream)",
    "acceptance/test_fatal_messages",
    "manual/test_sample",
    r"manual/.*\[[a-f]",  # about half of the guides
    "distribution/test_(install_to_deploy|getting_started)",
    "manual/",
    "distribution/",
    "operations/(failed_messages|test_calendar)",
    "real_services/",
    "repository/test_other_machines",
    "idempotency/retries/test_scenarios_slow",
    "idempotency/retries/test_incidents_slow",
    "acceptance/test_runbook",
    "console/test_every_state",
    "local/test_dev_(data|advance)",
    "simulation/test_schedules_together",
    "acceptance/test_(bulk|console|operators)",
    "idempotency/retries/test_stall_cases_slow",
    "local/host/",
    "simulation/test_schedules_apart",
    r"operations/endings/.*\[(queue|session|hub)/",
    "operations/(stuck_work|status)",
    "operations/endings/",
    "operations/",
    "contract/",
    "local/demo/",
    "simulation/",
)
"""Patterns for groups of test files. Each group runs in one process, so that its slow fixtures are set up only once.

Examples of such fixtures are the local services, Azurite and the built wheel. The groups take long, so they start
first. Groups that mostly wait alternate with CPU-heavy ones. All other files follow one by one, in name order.
"""


def rank(nodeid):
    return next((n for n, pattern in enumerate(GROUPS) if re.match(f"tests/{pattern}", nodeid)), len(GROUPS))


class GroupScheduling(LoadFileScheduling):
    def _split_scope(self, nodeid):
        return (*GROUPS, super()._split_scope(nodeid))[rank(nodeid)]
