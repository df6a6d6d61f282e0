"""Tests that every HTTP request that a store makes is reported to telemetry, whether or not it got a response."""

from types import SimpleNamespace

from shared.idempotency import Event, StoreCall
from shared.stores.cosmos_round_trips import RoundTrips
from tests.support.clock import ManualClock


def response(status: int, charge: str) -> SimpleNamespace:
    return SimpleNamespace(http_response=SimpleNamespace(status_code=status, headers={"x-ms-request-charge": charge}))


def reported(trips: RoundTrips, decided: int | None = None) -> list[tuple[int, float, float]]:
    events: list[Event] = []
    trips.report(events.append, decided)
    return [(call.status, call.request_charge, call.seconds) for call in events if isinstance(call, StoreCall)]


def test_a_request_that_is_resent_without_a_response_has_status_zero() -> None:
    """A read that fails over to another region is reported as two requests, each with its own duration."""
    clock = ManualClock()
    trips = RoundTrips("read", "orders", clock)
    hooks = trips.hooks
    assert not trips.sent
    hooks["raw_request_hook"](None)
    clock.advance(2)
    hooks["raw_request_hook"](None)
    clock.advance(1)
    hooks["raw_response_hook"](response(200, "1.5"))
    assert trips.sent
    assert reported(trips) == [(0, 0.0, 2.0), (200, 1.5, 1.0)]


def test_each_request_reports_its_own_start_time() -> None:
    """A store call reports all its HTTP requests when it ends, so each needs a start time for its trace span."""
    clock = ManualClock()
    began = clock.now()
    trips = RoundTrips("read", "orders", clock)
    for status in (503, 200):
        clock.advance(2)
        trips.hooks["raw_request_hook"](None)
        clock.advance(1)
        trips.hooks["raw_response_hook"](response(status, "1"))
    events: list[Event] = []
    trips.report(events.append)
    sent = [(call.started_at - began).total_seconds() for call in events if isinstance(call, StoreCall)]
    assert sent == [2.0, 5.0]


def test_the_failed_operations_status_replaces_207_on_the_last_request_only() -> None:
    trips = RoundTrips("commit", "orders", ManualClock())
    for status in (503, 207):
        trips.hooks["raw_request_hook"](None)
        trips.hooks["raw_response_hook"](response(status, "0"))
    assert [status for status, _, _ in reported(trips, 409)] == [503, 409]


def test_a_call_that_sent_no_request_is_still_reported() -> None:
    """If authentication fails before a request is sent, one call is reported with status 0."""
    assert reported(RoundTrips("commit", "orders", ManualClock()), 401) == [(0, 0.0, 0.0)]
