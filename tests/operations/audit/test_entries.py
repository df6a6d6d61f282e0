"""Which items an audit entry stands for, including the entries of earlier releases."""

from datetime import UTC, datetime, timedelta

import pytest

from shared.operations.audit.times import Times
from shared.operations.audit.trail import MAX_TERM, Action
from shared.operations.message_ids import NamedMessages

KEY = "5f" * 20
MONDAY = datetime(2026, 1, 5, tzinfo=UTC)


def entry(subject, terms=(), **fields):
    return Action(MONDAY, "ann", "Discarded", subject, "m", "Why.", "succeeded", {}, terms, None, **fields)


@pytest.mark.parametrize(
    ("terms", "may_be_elsewhere"),
    [(["north"], False), ([], True), (list("abcdefgh"), True), (["north", "x" * MAX_TERM], True)],
    ids=["complete", "none", "the most that were kept", "cut"],
)
def test_the_terms_of_an_old_entry_rule_out_a_partition_only_if_they_are_complete(terms, may_be_elsewhere):
    named = NamedMessages("m")
    named.add(entry(KEY, terms).identifiers)

    assert named.fits(KEY, "north")
    assert named.fits(KEY, "south") is may_be_elsewhere


@pytest.mark.parametrize(("partition", "is_found"), [("north", True), ("south", False)])
def test_a_key_with_a_partition_finds_only_the_entry_of_that_partition(partition, is_found):
    assert entry(KEY, partitions=["north"]).concerns({f"{KEY}:{partition}"}) is is_found


@pytest.mark.parametrize(
    ("step", "is_found"),
    [("2026-01-06T00:00Z/bob", True), ("2026-01-06T00:00Z/cy", False), ("2026-01-08T00:00Z/bob", False)],
)
def test_a_range_of_times_is_found_only_by_its_own_steps(step, is_found):
    times = Times("billing", "bob", MONDAY, MONDAY + timedelta(days=2))

    assert entry("billing", times=times).concerns({step}) is is_found
