"""Every kind of traffic, with and without release, on one instance and on three."""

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

pytestmark = [pytest.mark.parametrize("instances", [1, 3]), pytest.mark.parametrize("max_deliveries", [10, 100])]


@pytest.mark.parametrize("traffic", OUTAGES)
def test_release_loses_no_more_messages_in_an_outage_than_waiting(traffic, max_deliveries, instances):
    lost = cost(traffic, max_deliveries, instances).lost
    assert lost == 0 or lost <= cost(traffic, max_deliveries, instances, release=False).lost


def test_only_messages_that_fail_for_longer_than_longest_are_lost_while_others_succeed(max_deliveries, instances):
    """They cannot be told from messages that never recover. Waiting loses fewer only because it stops the queue."""
    traffic, result = TRAFFIC[BEYOND_LONGEST], cost(BEYOND_LONGEST, max_deliveries, instances)
    if max_deliveries == 10:
        assert result.lost <= cost(BEYOND_LONGEST, 10, instances, release=False).lost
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
        limit = 1.25 * cost("backlog, all healthy", 100, instances).delay
    else:
        limit = 1.05 * cost(traffic, 10, instances, release=False).delay
    assert result.lost == 0
    assert result.delay <= limit
