"""The fixed seeds for a hub's order, and the bugs that they must find."""

import pytest

from shared.idempotency.errors import exit_as_error
from shared.idempotency.processing import pipeline
from shared.idempotency.processing.hub_invocation import HubInvocation
from shared.telemetry import logs
from tests.support.effect_bench import run_virtually

from ..generated.oracle import Violation
from .__main__ import SEARCH
from .scenario import FUNCTIONS, Fault, Period, Scenario
from .world import World

SEEDS = range(250)


def test_an_event_is_applied_in_order_or_its_rejection_is_logged_and_counted():
    reached = set()
    for seed in SEEDS:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered
    endings = {"parked", "applied after its rejection"}
    assert reached == {*FUNCTIONS, "handler", "different faults", "needs an earlier event", *endings}


def test_an_event_is_rejected_if_a_commit_that_overtakes_it_gets_no_response():
    scenario = Scenario(
        orders=["o1"] * 4,
        faults=[Fault("handler", 0, ConnectionError, Period(0, 100))],
        has_effects=False,
        outage=Period(45, 200),
        loses_responses=True,
        restart_at=None,
    )
    world = World(scenario, None)
    run_virtually(world.run())
    assert "applied after its rejection" in world.reached


async def run_only_if_all_are_identified(invocation, messages, failures, run=pipeline.Invocation._run):
    if not invocation._first_unidentified():
        await run(invocation, messages, failures)


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (HubInvocation, "_first_unidentified", lambda _: None),
        (HubInvocation, "_run", run_only_if_all_are_identified),
        (pipeline, "as_own_failure", exit_as_error),
        (logs, "tell", lambda _: None),
    ],
    ids=[
        "a batch does not wait",
        "earlier events wait for an unidentified one",
        "a transient failure counts as the database's",
        "a rejection is not logged",
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    assert any(isinstance(failure, Violation) for _, failure in map(SEARCH.run_seed, SEEDS))
