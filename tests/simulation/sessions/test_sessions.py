"""The quick set of seeds for the repair of sessions, and the bugs that the model must find."""

from dataclasses import replace

import pytest

from .__main__ import SEARCH
from .outages import FUNCTIONS
from .planted import GIVEN_UP, PLANTED
from .scenario import draw_with_equal_ids, draw_without_outages, draw_without_versions

REACHED = {
    "slots",
    "opened",
    "stopped",
    "killed",
    "gave up",
    "gave up a queued message",
    "sent as new",
    "resolved a call",
    "closed a call",
    "a shared id without a key",
    "several likely keys",
    "Refused",
    "Malformed",
    "NoStableKey",
    "FingerprintMismatch",
}
REACHED_IF_SHARED = {
    "several blocked sessions",
    "passed a blocked session",
    "two kinds of list",
    "a full roster",
    "replayed",
    "gave up",
}
SHARED_SEEDS = [
    *(176, 1000, 1012, 1032, 1053, 1060, 1064, 1073, 1082, 1088, 1107, 1111, 1113, 1114),
    *(1137, 1170, 1185, 1212, 1224, 1227, 1251, 1252, 1271, 1277, 1351, 1356, 1357),
]
"""Together, they cross each layout with each store."""
VERSION_SEEDS = [910152, 910168, 910173, 910183, 910204, 910208, 910214, 910224, 910227, 910229, 910240, 910429, 910436]
"""Together, they have each fault of a version, each store, and ten deliveries."""
REACHED_WITH_VERSIONS = {"replaced a version's body", "several blocked sessions", "killed", "replayed", "opened"}
WITHOUT_OUTAGES = replace(SEARCH, draw=draw_without_outages)
EQUAL_IDS = replace(SEARCH, draw=draw_with_equal_ids)
SEEDS = {
    "first": (EQUAL_IDS, [2, 3], {"slots", "opened"}),
    "all": (WITHOUT_OUTAGES, [*range(4, 30), 40, 58, 161, 441, 629, 976, 1050, 1158, 3647, 4169, 7120066], REACHED),
    "given up": (replace(SEARCH, draw=lambda _: GIVEN_UP), [0, 1, 2, 5], {"warned of a dropped copy"}),
    "outages": (EQUAL_IDS, [7, 9, 11, 25, 29, 65, 243], {"Failed", *(f"{name} failed" for name in FUNCTIONS)}),
    "shared partitions": (replace(SEARCH, draw=draw_without_versions), SHARED_SEEDS, REACHED_IF_SHARED),
    "strict versions": (SEARCH, VERSION_SEEDS, REACHED_WITH_VERSIONS),
}
PINNED_SEEDS = {"dead letters are removed first": [19, 98]}
"""The bugs that most seeds miss. This one needs a kill between two consecutive requests."""


@pytest.mark.parametrize(("search", "seeds", "expected"), SEEDS.values(), ids=SEEDS)
def test_the_printed_commands_repair_every_incident_in_order(search, seeds, expected):
    reached = set()
    for seed in seeds:
        covered, failure = search.summarize(seed)
        assert failure is None, search.explain(seed)
        reached |= covered
    assert reached >= expected


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(monkeypatch, bug):
    scenario, replacements, violation = PLANTED[bug]
    search = replace(SEARCH, draw=lambda _: scenario)
    seeds = PINNED_SEEDS.get(bug, range(20))
    with monkeypatch.context() as planted:
        for replacement in replacements:
            planted.setattr(*replacement)
        seed = next((seed for seed in seeds if violation in (search.summarize(seed)[1] or "")), None)
    assert seed is not None
    assert search.summarize(seed)[1] is None


def test_a_seed_gives_the_same_history_every_time():
    first, _ = SEARCH.run_seed(2)
    second, _ = SEARCH.run_seed(2)
    assert repr(first.log) == repr(second.log)
