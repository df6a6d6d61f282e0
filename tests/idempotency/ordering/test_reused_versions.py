"""A message that has the version of another one is rejected, and a copy is stale."""

from datetime import UTC, datetime
from itertools import count

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Include, LikelyMistake, Processed, Reason, Rejected, Stale, State, Upsert, Versions
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from tests.support.consumers import latest_state_consumer
from tests.support.counter import delivery, kinds, parse

pytestmark = pytest.mark.filterwarnings("ignore:.*FingerprintMismatch")

PLAIN = Versions("version", entity="order")
STRICT = Versions("version", entity="order", strict=True)
NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


def shop(partition_key="/tenant"):
    app = IdempotentApp(database="shop")
    return app, {"container": app.container("orders", partition_key=partition_key), "partition": "tenant"}


async def handle(message: dict, work): ...


def event(version, subject="Paid", **fields):
    return subject, {"tenant": "acme", "order": "o1", "version": version} | fields


def series(first, last):
    return [event(version) for version in range(first, last + 1)]


def ending(outcome):
    return outcome.reason if isinstance(outcome, Rejected) else type(outcome)


MISMATCH = Reason.FINGERPRINT_MISMATCH
COUNTER_CASES = {
    "two types share a version": (PLAIN, [event(1), event(1, "Confirmed")], MISMATCH),
    "two types share a strict version": (STRICT, [event(1), event(1, "Confirmed")], MISMATCH),
    "the second type is overtaken": (STRICT, [*series(1, 3), event(2, "Confirmed")], MISMATCH),
    "other content is overtaken": (STRICT, [*series(1, 3), event(2, note="other")], MISMATCH),
    "it is overtaken by 31 versions": (STRICT, [*series(1, 32), event(1, "Confirmed")], MISMATCH),
    "a copy": (PLAIN, [event(1, "Confirmed"), event(1, "Confirmed")], Stale),
    "a copy of a strict version 0": (STRICT, [event(0), event(0)], Stale),
    "an older version of another type": (PLAIN, [event(1), event(2), event(1, "Confirmed")], Stale),
    "an overtaken strict copy": (STRICT, [event(1), event(2, "Confirmed"), event(3), event(2, "Confirmed")], Stale),
    "a strict copy that 31 versions have overtaken": (STRICT, [*series(1, 40), event(9)], Stale),
    "a strict copy that 32 versions have overtaken": (STRICT, [*series(1, 40), event(8)], Reason.REFUSED),
    "an older version from long ago": (PLAIN, [*series(1, 40), event(2)], Stale),
    "another tenant's order": (STRICT, [event(1), event(1, "Confirmed", tenant="globex"), event(1)], Stale),
}


@pytest.mark.parametrize("subjects", [["Paid", "Confirmed"], [None]], ids=["two handlers", "one handler"])
@pytest.mark.parametrize(("versions", "events", "expected"), COUNTER_CASES.values(), ids=COUNTER_CASES)
async def test_only_a_copy_or_an_outdated_message_is_dropped(versions, events, expected, subjects):
    app, options = shop()
    for subject in subjects:
        app.on_queue("events", versions=versions, **options, **{"subject": subject} if subject else {})(handle)

    harness = Harness(app)
    outcomes = [await harness.send("events", body, subject=subject) for subject, body in events]
    assert ending(outcomes[-1]) is expected


@pytest.mark.parametrize(
    ("remedy", "repeat"),
    [
        ({"meaning": lambda _: ()}, event(1, "Confirmed")),
        ({"fingerprint": Include("order", "version")}, event(1, sent="later")),
    ],
)
async def test_a_handler_can_declare_that_such_a_message_is_a_copy(remedy, repeat):
    app, options = shop()
    app.on_queue("events", versions=STRICT, **options, **remedy)(handle)

    harness = Harness(app)
    outcomes = [await harness.send("events", body, subject=subject) for subject, body in [*series(1, 2), repeat]]
    assert kinds(outcomes) == [Processed, Processed, Stale]


async def test_a_message_fails_if_its_entity_function_returns_none():
    app, options = shop()

    @app.on_queue("events", versions=Versions("version", entity=lambda _: None), **options)
    async def keep(message: dict, work):
        work.upsert({"id": message["order"]})

    harness = Harness(app)
    with pytest.raises(LikelyMistake, match="returned None"):
        await harness.send("events", event(1)[1])
    assert await harness.documents("orders") == []


STATE_CASES = {
    "a second change in one second": ([({"status": "pending"}, NOON), ({"status": "paid"}, NOON)], MISMATCH),
    "a nested change": ([({"place": {"city": "a"}}, 1), ({"place": {"city": "b"}}, 1)], MISMATCH),
    "a removed field": ([({"status": "paid", "hold": True}, 2**60), ({"status": "paid"}, 2**60)], MISMATCH),
    "the same state": ([({"status": "paid", "lines": [{"cents": 1.5}], "note": None}, NOON)] * 2, Stale),
    "the same state with a ttl": ([({"ttl": 3600}, 1)] * 2, Stale),
    "an older state": ([({"status": "paid"}, 2), ({"status": "pending"}, 1)], Stale),
    "the state's version as text": ([({"version": "7"}, 7)] * 2, Stale),
    "the state's version as a time": ([({"version": NOON}, NOON)] * 2, Stale),
    "an empty version": ([({"version": None}, 7)] * 2, Stale),
}


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize(("states", "expected"), STATE_CASES.values(), ids=STATE_CASES)
async def test_another_state_with_the_stored_version_is_rejected(states, expected, is_batch):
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

    assert list(map(ending, outcomes)) == [Processed, expected]


@pytest.mark.parametrize(
    ("remedy", "second", "expected"),
    [
        ({}, event(1), Stale),
        ({}, event(1, None), Stale),
        ({}, event(1, "Confirmed"), MISMATCH),
        ({}, event(1, sent="later"), MISMATCH),
        ({"meaning": lambda _: ()}, event(1, "Confirmed"), Stale),
        ({"fingerprint": Include("order", "version")}, event(1, sent="later"), Stale),
    ],
)
async def test_the_message_decides_if_the_handler_adds_a_changing_value(remedy, second, expected):
    app, options = shop()
    runs = count()

    @app.on_queue("states", latest_state=True, **options, **remedy)
    def keep(message: dict) -> State:
        return State({"id": message["order"], "run": next(runs)}, message["version"])

    harness = Harness(app)
    outcomes = [await harness.send("states", body, subject=subject) for subject, body in (event(1), second)]
    assert list(map(ending, outcomes)) == [Processed, expected]


@pytest.mark.parametrize("field", ["version", "marker"])
async def test_a_state_fails_if_the_library_would_overwrite_its_field(field):
    app, options = shop()

    @app.on_queue("states", latest_state=True, **options)
    def keep(message: dict) -> State:
        return State({"id": "device", field: "2.4.1"}, 7)

    harness = Harness(app)
    with pytest.raises(LikelyMistake, match=f"its own `{field}` field"):
        await harness.send("states", event(1)[1])
    assert await harness.documents("orders") == []


@pytest.mark.parametrize("keeps_record", [False, True], ids=["an earlier release", "another writer"])
async def test_a_state_is_stale_if_no_record_describes_the_stored_version(inbox, keeps_record):
    consumer = latest_state_consumer(
        name="prices",
        store=inbox.store,
        parse=parse,
        partition=lambda _: "nl",
        state=lambda message: State({"id": "tea", "cents": message["cents"]}, message["revision"]),
    )
    await consumer.consume(delivery({"revision": 1, "cents": 300}))
    record = {"marker": (await inbox.memory.read("nl", "tea")).body["marker"]} if keeps_record else {}
    await inbox.memory.commit("nl", [Upsert("tea", {"id": "tea", "cents": 350, "version": 2} | record)])

    assert isinstance(await consumer.consume(delivery({"revision": 2, "cents": 350})), Stale)


async def test_a_state_without_a_subject_is_repeated_by_a_copy_with_one():
    app = IdempotentApp(database="shop")
    runs = count()

    @app.on_event_hub("states", container=app.container("things", partition_key="/p"), partition="p", latest_state=True)
    def keep(message: dict) -> State:
        return State({"id": "thing", "run": next(runs)}, 5)

    harness = Harness(app)
    outcomes = [await harness.send("states", {"p": "a"}, subject=subject) for subject in (None, "Saved")]
    assert kinds(outcomes) == [Processed, Stale]
