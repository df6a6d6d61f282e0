"""Every kind of traffic, on one instance and on three. Each limit is a figure, so it cannot follow a regression."""

from math import inf

import pytest

from .traffic import TRAFFIC, cost

SOME_RAISE = {
    # The most messages that may be lost with 10 and with 100 deliveries: on one instance, and on three.
    "99 % raise for 25 min": {1: (48, 0), 3: (160, 3)},
    "5 % raise for 5 min": {1: (4, 4), 3: (10, 10)},
    "5 % raise for 25 min": {1: (50, 50), 3: (66, 66)},
    "10 % of tries raise": {1: (0, 0), 3: (0, 0)},
    "50 % of tries raise": {1: (3, 3), 3: (3, 3)},
}
"""These look like bad messages, so release may lose more of them than waiting, which stalls the queue instead."""
NEVER_RECOVER = [name for name, traffic in TRAFFIC.items() if any(traffic.fails(n, inf) for n in range(200))]
BEYOND_LONGEST = "5 % transient for 2 h"
OUTAGES = [name for name in TRAFFIC if name not in (*SOME_RAISE, *NEVER_RECOVER, BEYOND_LONGEST)]
LOST_IN_OUTAGE = {
    "all transient for 3 h": {1: (70, 31), 3: (174, 49)},
    "all raise for 25 min": {1: (48, 0), 3: (122, 0)},
}
"""The same limits for outages that outlast `longest` or the deliveries. None is above the loss without release."""
LOST_BEYOND_LONGEST = {1: 43, 3: 64}
"""The most messages that may be lost with 10 deliveries, by the number of instances."""
DELAY_WITH_FEW_DELIVERIES = {
    "backlog, 2 % bugs": {1: 8, 3: 3},
    "backlog, 2 % transient for ever": {1: 2215, 3: 3.6},
    "2 % bugs": {1: 0.105, 3: 0.105},
    "2 % transient for ever": {1: 1690, 3: 0.105},
    "60 bugs in a row": {1: 1365, 3: 429},
    "30 bugs, then one healthy message": {1: 269, 3: 0.105},
}
"""The most seconds that a healthy message may wait with 10 deliveries, by the number of instances."""
HEALTHY_BACKLOG_DELAY = {1: 7.5, 3: 2.5}

pytestmark = [pytest.mark.parametrize("instances", [1, 3]), pytest.mark.parametrize("max_deliveries", [10, 100])]


@pytest.mark.parametrize("traffic", OUTAGES)
def test_release_loses_no_more_messages_in_an_outage_than_waiting(traffic, max_deliveries, instances):
    limit = LOST_IN_OUTAGE[traffic][instances][max_deliveries == 100] if traffic in LOST_IN_OUTAGE else 0
    assert cost(traffic, max_deliveries, instances).lost <= limit


def test_only_messages_that_fail_for_longer_than_longest_are_lost_while_others_succeed(max_deliveries, instances):
    """They cannot be told from messages that never recover. Waiting loses fewer only because it stops the queue."""
    traffic, result = TRAFFIC[BEYOND_LONGEST], cost(BEYOND_LONGEST, max_deliveries, instances)
    if max_deliveries == 10:
        assert result.lost <= LOST_BEYOND_LONGEST[instances]
        return
    failing_for_an_hour = [
        n for n, at in enumerate(traffic.arrivals) if traffic.fails(n, at) and traffic.fails(n, at + 3600)
    ]
    assert 0 < result.lost <= len(failing_for_an_hour)
    assert result.delay < 1


@pytest.mark.parametrize("traffic", SOME_RAISE)
def test_few_messages_are_lost_if_only_some_raise(traffic, max_deliveries, instances):
    assert cost(traffic, max_deliveries, instances).lost <= SOME_RAISE[traffic][instances][max_deliveries == 100]


@pytest.mark.parametrize("traffic", NEVER_RECOVER)
def test_messages_that_never_recover_delay_others_only_if_deliveries_are_few(traffic, max_deliveries, instances):
    result = cost(traffic, max_deliveries, instances)
    if max_deliveries == 100:
        limit = 1.25 * HEALTHY_BACKLOG_DELAY[instances]
    else:
        limit = DELAY_WITH_FEW_DELIVERIES[traffic][instances]
    assert result.lost == 0
    assert result.delay <= limit
