"""The fixed seeds for versions, the bugs that they must find, and the speed of strict versions."""

from dataclasses import replace
from itertools import product

import pytest

from shared.idempotency.config.consumer_config import ConsumerConfig
from shared.idempotency.markers.state_records import StateRecord
from shared.idempotency.ordering import versions
from shared.idempotency.retries.backoff import Backoff
from tests.support.effect_bench import run_virtually

from ..generated.oracle import Violation
from .__main__ import SEARCH
from .scenario import Change, Scenario
from .world import World

SEEDS = range(200)


def test_every_message_is_applied_or_there_is_a_reason():
    reached = set()
    for seed in SEEDS:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered

    consumers = map(" on ".join, product(["plain", "strict", "latest"], ["queue", "sessions", "hub"]))
    stale = {"copy", "higher version"}
    rejected = {"reused version", "overtaken tie", "late zero", "gap", "blocked"}
    assert reached >= {*consumers, *stale, *rejected, "flow"}


def without_zero_unrecorded(*arguments, strict_fields=versions._strict_fields):
    return {**strict_fields(*arguments), "withoutZero": False}


def first_violation():
    return str(next((failure for _, failure in map(SEARCH.run_seed, SEEDS) if isinstance(failure, Violation)), None))


@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        (versions, "_strict_fields", without_zero_unrecorded, "version=0"),
        (versions, "_RECENT_STRICT_VERSIONS", 1, "too old to compare"),
        (versions, "_is_same_message", lambda *_: False, "ended as Rejected"),
        (ConsumerConfig, "compared_type", lambda *_: None, "ended as Stale"),
        (StateRecord, "is_repeated_by", lambda *_: True, "is not newer than"),
        (Backoff, "delay_until_turn", lambda backoff, gap, _: backoff.next_delay(gap), "Strict versions in order took"),
    ],
    ids=[
        "a late version 0 is taken for an old one",
        "an overtaken tie is not noticed",
        "a copy is rejected",
        "the type is not compared",
        "a tie of states is not noticed",
        "early versions back off",
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug, violation):
    monkeypatch.setattr(owner, name, bug)
    assert violation in first_violation()


IMPORT = Scenario(
    mode="strict",
    trigger="queue",
    types=["Paid"],
    changes=[Change("acme", "o1", version, "Paid", "first") for version in range(1, 151)],
    oddities=set(),
    interval=0,
    handler_seconds=1,
    instances=1,
    slots=16,
    loses_responses=False,
)


def ran(scenario):
    world = World(scenario, None)
    run_virtually(world.run())
    return world


@pytest.mark.parametrize(("instances", "requests_of_0_10"), [(1, 5712), (4, 19796)])
def test_150_strict_versions_flow_about_as_fast_as_in_a_session(instances, requests_of_0_10):
    serial = ran(replace(IMPORT, trigger="sessions"))
    world = ran(replace(IMPORT, instances=instances))

    assert world.seconds <= 1.5 * serial.seconds
    assert world.requests <= requests_of_0_10


@pytest.mark.parametrize("trigger", ["queue", "sessions", "hub"])
def test_a_tie_beyond_the_counters_digests_is_rejected_and_the_next_version_is_applied(trigger):
    """Few random scenarios put a tie this far behind its twin."""
    *earlier, last = IMPORT.changes[:41]
    changes = [*earlier, earlier[0]._replace(content="second"), last]
    world = ran(replace(IMPORT, trigger=trigger, changes=changes, oddities={"tie"}, interval=2))

    assert "too old" in world.reached
    assert world.reached.isdisjoint({"blocked", "gap"})
