"""Completed markers in the process: bounded, compared, and no longer valid than those in the store."""

from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import CompletedMarkers
from tests.idempotency.markers.test_marker import MARKER

WEEK = timedelta(days=7)


def test_a_remembered_marker_is_recalled_whole():
    """The print and the result come back with it."""
    cache = CompletedMarkers(2, WEEK)
    cache.remember("p", MARKER)
    assert cache.recall("p", MARKER.key, MARKER.processed_at) == MARKER


def test_the_least_recently_used_marker_makes_room():
    """The cache never holds more than its capacity, and keeps what is hot."""
    cache = CompletedMarkers(2, WEEK)
    first, second, third = (replace(MARKER, key=name) for name in "abc")
    cache.remember("p", first)
    cache.remember("p", second)
    cache.recall("p", "a", MARKER.processed_at)
    cache.remember("p", third)
    assert [cache.recall("p", name, MARKER.processed_at) for name in "abc"] == [first, None, third]


def test_a_marker_is_forgotten_when_its_window_closes():
    """At the moment the retention window ends the cache knows nothing more than the store."""
    cache = CompletedMarkers(2, WEEK)
    cache.remember("p", MARKER)
    assert cache.recall("p", MARKER.key, MARKER.processed_at + WEEK - timedelta(seconds=1)) == MARKER
    assert cache.recall("p", MARKER.key, MARKER.processed_at + WEEK) is None


def test_a_cache_that_holds_nothing_is_refused():
    """A capacity below one is a mistake in the wiring."""
    with pytest.raises(ValueError, match="at least one"):
        CompletedMarkers(0, WEEK)


def test_one_key_in_two_partitions_has_two_markers():
    """A marker is found by partition and key, as in the store."""
    cache = CompletedMarkers(10, WEEK)
    cache.remember("p", MARKER)
    assert cache.recall("q", MARKER.key, MARKER.processed_at) is None


def test_large_results_make_room_by_their_size():
    """A thousand results of 10 KB stay within the bytes that were allowed, and the latest are there."""
    cache = CompletedMarkers(10_000, WEEK, max_bytes=1_000_000)
    markers = [replace(MARKER, key=str(n), result="x" * 10_000) for n in range(1000)]
    for marker in markers:
        cache.remember("p", marker)
    kept = [marker for marker in markers if cache.recall("p", marker.key, MARKER.processed_at)]
    assert kept == markers[-len(kept) :]
    assert 80 <= len(kept) <= 100


def test_a_marker_remembered_again_takes_its_room_once():
    """Reading the same marker over and over pushes nobody out."""
    cache = CompletedMarkers(10, WEEK, max_bytes=5_000)
    other = replace(MARKER, key="other")
    cache.remember("p", other)
    for _ in range(20):
        cache.remember("p", MARKER)
    assert cache.recall("p", "other", MARKER.processed_at) == other
