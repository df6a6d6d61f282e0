"""Tests the warnings of versions that drop work. Correct programs get none, and none fails a strict app."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Processed, Stale, State, Superseded, Versions
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from tests.support.counter import delivery
from tests.support.logged_warnings import logged_warnings

PLAIN = Versions("version", entity="order")
STRICT = Versions("version", entity="order", strict=True)
TIE = "had the same version"
NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


@pytest.fixture
def warnings():
    with logged_warnings() as texts:
        yield texts


def assert_warned(warnings, text):
    """Require one warning that has the text, or none at all if the text is None."""
    assert [text is not None and text in warning for warning in warnings] == ([True] if text else []), warnings


def shop(partition_key="/tenant", *, strict=True):
    app = IdempotentApp(database="shop", strict=strict)
    return app, {"container": app.container("orders", partition_key=partition_key), "partition": "tenant"}


async def handle(message: dict, work):
    if message.get("is_outdated"):
        raise Superseded("The order is closed.")


def event(version, subject="Paid", **fields):
    return subject, {"tenant": "acme", "order": "o1", "version": version} | fields


def series(first, last):
    return [event(version) for version in range(first, last + 1)]


COUNTER_CASES = {
    "two types share a version": (PLAIN, [event(1), event(1, "Confirmed")], TIE),
    "two types share a strict version": (STRICT, [event(1), event(1, "Confirmed")], TIE),
    "the second type is overtaken": (STRICT, [*series(1, 3), event(2, "Confirmed")], TIE),
    "other content is overtaken": (STRICT, [*series(1, 3), event(2, note="other")], TIE),
    "it is overtaken by 31 versions": (STRICT, [*series(1, 32), event(1, "Confirmed")], TIE),
    "a strict version 0": (STRICT, [event(0), event(0)], "strict versions start at 1"),
    "a strict handler raises Superseded": (STRICT, [event(1, is_outdated=True)], "Return from the handler"),
    "a copy": (PLAIN, [event(1, "Confirmed"), event(1, "Confirmed")], None),
    "an older version of another type": (PLAIN, [event(1), event(2), event(1, "Confirmed")], None),
    "an overtaken strict copy": (STRICT, [event(1), event(2, "Confirmed"), event(3), event(2, "Confirmed")], None),
    "a strict copy from long ago": (STRICT, [*series(1, 40), event(2)], None),
    "another tenant's order": (STRICT, [event(1), event(1, "Confirmed", tenant="globex"), event(1)], None),
    "a plain version 0": (PLAIN, [event(0), event(0)], None),
    "a plain handler raises Superseded": (PLAIN, [event(1, is_outdated=True)], None),
}


@pytest.mark.parametrize(("versions", "events", "warning"), COUNTER_CASES.values(), ids=COUNTER_CASES)
@pytest.mark.filterwarnings("ignore:.*raised Superseded")
async def test_a_dropped_message_is_reported_unless_it_is_a_copy_or_outdated(warnings, versions, events, warning):
    app, options = shop()
    for subject in ("Paid", "Confirmed"):
        app.on_queue("events", subject=subject, versions=versions, **options)(handle)

    harness = Harness(app)
    outcomes = [await harness.send("events", body, subject=subject) for subject, body in [*events, events[-1]]]
    assert isinstance(outcomes[-1], Stale)
    assert_warned(warnings, warning)


@pytest.mark.parametrize(
    ("subjects", "options"),
    [([("Paid", "Confirmed")], {}), (["Paid", "Confirmed"], {"meaning": lambda _: ()})],
    ids=["one handler takes both", "meaning= ignores the type"],
)
async def test_one_snapshot_may_be_repeated_under_two_types(warnings, subjects, options):
    app, common = shop()
    for subject in subjects:
        app.on_queue("events", subject=subject, versions=PLAIN, **common, **options)(handle)

    harness = Harness(app)
    outcomes = [await harness.send("events", event(1)[1], subject=subject) for subject in ("Paid", "Confirmed")]
    assert list(map(type, outcomes)) == [Processed, Stale]
    assert_warned(warnings, None)


async def test_a_copy_stays_quiet_after_the_consumer_has_gained_a_handler(warnings):
    store = MemoryStore("/tenant")
    outcomes = []
    for subjects in (["Paid"], ["Paid", "Confirmed"]):
        app, options = shop()
        for subject in subjects:
            app.on_queue("events", subject=subject, versions=STRICT, **options)(handle)

        consumer = Runtime(app, {}, Adapters(store=lambda _: store)).consumers["events"].consumer
        copy = replace(delivery(event(1)[1], message_id=f"m{len(subjects)}"), subject="Paid")
        outcomes.append(await consumer.consume(copy))

    assert list(map(type, outcomes)) == [Processed, Stale]
    assert_warned(warnings, None)


SAME_VERSION = "same version as another"
OWN_VERSION = "its own `version` field"
STATE_CASES = {
    "a second change in one second": ([({"status": "pending"}, NOON), ({"status": "paid"}, NOON)], SAME_VERSION),
    "a nested change": ([({"place": {"city": "a"}}, 1), ({"place": {"city": "b"}}, 1)], SAME_VERSION),
    "a document's own version": ([({"version": "2.4.1"}, 7)] * 2, OWN_VERSION),
    "a copy": ([({"status": "paid", "lines": [{"cents": 1.5}], "note": None}, NOON)] * 2, None),
    "a copy beside the partition key": ([({"place": {"city": "a"}}, 1)] * 2, None),
    "a copy that never expires": ([({"ttl": -1}, 1)] * 2, None),
    "a copy that expires": ([({"ttl": 3600}, 1)] * 2, None),
    "an older state": ([({"status": "paid"}, 2), ({"status": "pending"}, 1)], None),
    "the state's version as a number": ([({"version": 2**60}, 2**60)] * 2, None),
    "the state's version as text": ([({"version": "7"}, 7)] * 2, None),
    "the state's version as a time": ([({"version": NOON}, NOON)] * 2, None),
    "an empty version": ([({"version": None}, 7)] * 2, None),
}


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize(("states", "warning"), STATE_CASES.values(), ids=STATE_CASES)
async def test_a_state_that_is_dropped_or_altered_is_reported(warnings, states, warning, is_batch):
    app, options = shop("/place/tenant")

    @app.on_event_hub("states", name="states", latest_state=True, **options)
    def keep(message: dict) -> State:
        document, version = states[message["number"]]
        return State({"id": "order"} | document, version)

    store = MemoryStore("/place/tenant")
    consumer = Runtime(app, {}, Adapters(store=lambda _: store)).consumers["states"].consumer
    events = [delivery({"tenant": "acme", "number": number}) for number in range(2)]
    batches = [events] if is_batch else [events[:1], events[1:]]
    outcomes = [outcome for batch in batches for outcome in await consumer.consume_all(batch)]

    assert list(map(type, outcomes)) == [Processed, Stale]
    assert_warned(warnings, warning)
