"""Whole queues under failing traffic. `test_scenarios_slow.py` has every kind of traffic, and several instances."""

import pytest

from .traffic import cost


@pytest.mark.parametrize(
    ("traffic", "max_deliveries"),
    [("backlog, 2 % bugs", 10), ("backlog, 2 % bugs", 100), ("backlog, 2 % transient for ever", 100)],
)
def test_a_few_failing_messages_do_not_delay_the_healthy_ones(traffic, max_deliveries):
    assert cost(traffic, max_deliveries).delay <= 1.25 * cost("backlog, all healthy", 100).delay


def test_without_release_the_same_failures_stall_the_queue():
    assert cost("backlog, 2 % bugs", 10, release=False).delay > 10 * cost("backlog, all healthy", 100).delay


@pytest.mark.parametrize("max_deliveries", [10, 100])
@pytest.mark.parametrize(
    "traffic", ["all transient for 25 min", "quiet, all transient for 25 min", "all raise for 5 s, 7 deliveries used"]
)
def test_an_outage_that_waiting_outlasts_loses_nothing(traffic, max_deliveries):
    assert cost(traffic, max_deliveries).lost == 0


def test_a_bad_deployment_in_which_a_few_messages_succeed_does_not_empty_the_queue():
    """About 740 messages fail. Waiting loses one message for each slot in every ten deliveries."""
    assert cost("99 % raise for 25 min", 10).lost <= 3 * 16
