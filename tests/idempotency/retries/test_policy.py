"""The retry policy as a table, and the bounds on what a process remembers for it."""

from collections.abc import Sized
from dataclasses import replace

import pytest

from shared.idempotency import Holding, LikelyMistake
from shared.idempotency.retries.delivery_state import DeliveryState
from shared.idempotency.retries.history import History
from shared.idempotency.retries.policy import Action, Situation, decide, rejection_for
from tests.support.clock import ManualClock
from tests.support.counter import delivery

from .broker import limits

WAIT, RELEASE, ABANDON, REJECT, PROBE = Action.WAIT, Action.RELEASE, Action.ABANDON, Action.REJECT, Action.PROBE
BUG = Situation(
    unexpected=True,
    budget_spent=False,
    waited=0,
    is_strict_version=False,
    invocations=1,
    failures=1,
    repeats=0,
    blamed=False,
    may_probe=False,
    may_reject_unblamed=False,
    rejected_before=False,
    known_fault=False,
    provider_down=False,
    busy_queue=None,
    deliveries=1,
    age=0,
    others_succeed=False,
)
TRANSIENT = replace(BUG, unexpected=False)
SPENT = {"budget_spent": True}
TRIED = SPENT | {"invocations": 3}
KNOWN = {"known_fault": True, "failures": 2}
BUSY = {"busy_queue": limits(100)}
HEALTHY = BUSY | {"others_succeed": True}
OLD = {"age": 3600, "deliveries": 61}

TABLE = [
    # What is known, the action for an unexpected exception, and the action for a transient failure.
    ({}, WAIT, WAIT),
    ({"blamed": True, "invocations": 3, "waited": 3600}, WAIT, WAIT),
    (SPENT, ABANDON, ABANDON),
    (SPENT | {"blamed": True, "invocations": 3}, REJECT, ABANDON),
    (SPENT | {"blamed": True, "invocations": 2}, ABANDON, ABANDON),
    (SPENT | {"invocations": 99, "waited": 3599}, ABANDON, ABANDON),
    (SPENT | {"waited": 3600}, REJECT, REJECT),
    (SPENT | {"waited": 3600, "provider_down": True}, ABANDON, ABANDON),
    (TRIED | {"may_probe": True}, PROBE, ABANDON),
    (TRIED | {"may_probe": True, "invocations": 2}, ABANDON, ABANDON),
    (TRIED | {"repeats": 3, "may_reject_unblamed": True}, Action.REJECT_UNBLAMED, ABANDON),
    (TRIED | {"repeats": 3, "may_reject_unblamed": True, "may_probe": True}, PROBE, ABANDON),
    (TRIED | {"repeats": 2, "may_reject_unblamed": True}, ABANDON, ABANDON),
    (TRIED | {"repeats": 3}, ABANDON, ABANDON),
    (KNOWN, WAIT, WAIT),
    (KNOWN | {"blamed": True}, REJECT, WAIT),
    (KNOWN | {"blamed": True, "failures": 1}, WAIT, WAIT),
    (KNOWN | {"may_probe": True}, PROBE, WAIT),
    (KNOWN | {"may_probe": True, "failures": 3}, WAIT, WAIT),
    (KNOWN | SPENT | {"may_probe": True, "failures": 3}, PROBE, ABANDON),
    ({"rejected_before": True}, REJECT, WAIT),
    (BUSY, RELEASE, RELEASE),
    (BUSY | {"deliveries": 90}, RELEASE, RELEASE),
    (BUSY | {"deliveries": 91}, WAIT, WAIT),
    (BUSY | {"provider_down": True}, WAIT, WAIT),
    (BUSY | SPENT | {"deliveries": 91}, ABANDON, ABANDON),
    (BUSY | OLD | {"blamed": True}, RELEASE, RELEASE),
    (BUSY | {"is_strict_version": True, "waited": 59}, WAIT, WAIT),
    (BUSY | {"is_strict_version": True, "waited": 60}, RELEASE, RELEASE),
    ({"busy_queue": limits(lock=20), "is_strict_version": True, "waited": 59}, WAIT, WAIT),
    ({"busy_queue": limits(lock=20), "is_strict_version": True, "waited": 60}, RELEASE, RELEASE),
    ({"busy_queue": limits(lock=61), "is_strict_version": True, "waited": 121}, WAIT, WAIT),
    ({"busy_queue": limits(lock=300), "is_strict_version": True, "waited": 599}, WAIT, WAIT),
    ({"busy_queue": limits(lock=300), "is_strict_version": True, "waited": 600}, RELEASE, RELEASE),
    ({"busy_queue": limits(lock=300)}, RELEASE, RELEASE),
    (HEALTHY | OLD | {"is_strict_version": True, "waited": 59}, WAIT, WAIT),
    (HEALTHY | {"deliveries": 99}, RELEASE, WAIT),
    (HEALTHY | {"deliveries": 91, "is_strict_version": True, "waited": 60}, WAIT, WAIT),
    (HEALTHY | {"deliveries": 100}, WAIT, WAIT),
    (HEALTHY | {"deliveries": 9, "blamed": True}, RELEASE, RELEASE),
    (HEALTHY | {"deliveries": 10, "blamed": True}, REJECT, RELEASE),
    (HEALTHY | {"deliveries": 10}, RELEASE, RELEASE),
    (HEALTHY | OLD, REJECT, REJECT),
    (HEALTHY | OLD | {"age": 3599}, RELEASE, RELEASE),
    (HEALTHY | OLD | {"deliveries": 60}, RELEASE, RELEASE),
    (HEALTHY | OLD | {"provider_down": True}, RELEASE, RELEASE),
    (OLD | {"others_succeed": True, "blamed": True}, WAIT, WAIT),
]


@pytest.mark.parametrize(("known", "for_bug", "for_transient"), TABLE)
def test_the_first_rule_that_matches_decides(known, for_bug, for_transient):
    assert decide(replace(BUG, **known), Holding()) is for_bug
    assert decide(replace(TRANSIENT, **known), Holding()) is for_transient


async def test_the_history_stops_growing():
    clock = ManualClock()
    history = History(clock)

    async def fail(states):
        for state in states:
            state.fail(KeyError())

    async def size_after(numbers):
        for n in numbers:
            message = delivery(message_id=str(n))
            await history.track(states := [DeliveryState(message, message)], fail)
            history.count_first_deliveries(states, 60)
            history.remember_fault(KeyError(n))
            clock.advance(1)
        return sum(len(each) for each in vars(history).values() if isinstance(each, Sized))

    assert await size_after(range(10_000)) == await size_after(range(10_000, 11_000))


@pytest.mark.parametrize(("kind", "is_quoted"), [(LikelyMistake, True), (ValueError, False)])
def test_a_rejection_has_the_text_of_a_mistake_but_of_no_other_exception(kind, is_quoted):
    failing = replace(BUG, invocations=3)

    rejection = rejection_for(kind("Write the document last."), failing, Holding(), others_succeeded=True)

    assert ("Write the document last." in rejection.description) == is_quoted
