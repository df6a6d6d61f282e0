"""The fixed seeds for the checkout, and the bugs that they must find."""

import json
import subprocess
import sys
from dataclasses import replace

import pytest

from shared.idempotency.markers import identified_message
from shared.idempotency.markers.marker import Marker
from shared.idempotency.markers.succession import Try
from shared.idempotency.markers.tries import Tries
from tests.docs.pages import ROOT

from .__main__ import search
from .releases import PROVIDERS, is_in_history

LATEST_RELEASE_WITHOUT_TRIES = "66d301e7"
EVERYTHING = {
    *("200", "402", "409 already-exists", "409 busy", "503", "paid"),
    *("a crash", "a timeout", "a late arrival", "a refused connection", "a top-up"),
    *("a lost response from the database", "a lost response from the provider"),
}


async def test_the_first_orders_are_paid_once():
    reached, violations = await search("keys and look-up", range(4))

    assert not violations
    assert reached >= {"200", "402", "paid"}


@pytest.mark.parametrize("provider", PROVIDERS)
async def test_an_order_is_charged_at_most_once(provider):
    reached, violations = await search(provider, range(100))

    assert not violations
    assert reached >= EVERYTHING


@pytest.mark.skipif(not is_in_history(LATEST_RELEASE_WITHOUT_TRIES), reason="This checkout lacks the git history.")
def test_an_order_is_charged_at_most_once_across_upgrades_and_rollbacks():
    """This runs in a process of its own, because a process has only one copy of the library."""
    options = ["--schedules", "40", "--release", LATEST_RELEASE_WITHOUT_TRIES]
    command = [sys.executable, "-m", "tests.simulation.checkout", *options]

    ran = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=900, check=False)  # noqa: S603

    assert ran.returncode == 0, ran.stdout + ran.stderr
    reached = [set(json.loads(line)["reached"]) for line in ran.stdout.splitlines()]
    assert [each >= EVERYTHING | {"a deployment", "422"} for each in reached] == [True] * len(PROVIDERS)


PLANTED = {
    "charged twice": (identified_message, "require_ended", lambda marker, passed: None),
    "a key was reused for another card": (Tries, "calls_key", lambda tries, key: key),
    "a declined try got another answer": (
        Tries,
        "ended",
        lambda tries, *_: replace(tries, predecessors=tries.predecessors + 1),
    ),
    "a charge is neither committed nor listed": (Marker, "calls_key", property(lambda marker: marker.key)),
    "the customer is locked out": (Try, "follows", lambda *_, **__: False),
}


@pytest.mark.parametrize("violation", PLANTED)
async def test_a_planted_bug_is_found(monkeypatch, violation):
    monkeypatch.setattr(*PLANTED[violation])

    for seed in range(100):
        _, violations = await search("keys and look-up", [seed])
        if violation in violations:
            return
    pytest.fail("No seed has found it.")
