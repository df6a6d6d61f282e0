"""With the default retention, every delivery of an id keeps a consumer's marker."""

from dataclasses import replace
from datetime import timedelta

import pytest
from pydantic import BaseModel

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import (
    Duplicate,
    Effect,
    EntityAsMarker,
    InboxMarker,
    Processed,
    Refused,
    Rejected,
    RetentionWindow,
    TransientFailure,
)
from shared.idempotency.database.store import Replace
from shared.operations.failed_messages.copies.prediction import Advice, predict
from shared.testing import Harness
from tests.support.counter import DAY, delivery, kinds, many

QUARTER = DAY.seconds / 4
INVOICE = {"firm": "acme", "number": "17"}


def books():
    app = IdempotentApp(database="shop")
    return app, {"container": app.container("books", partition_key="/firm"), "partition": "firm"}


async def book(message: dict, work):
    total = await work.get("total") or {"id": "total", "bookings": 0}
    work.upsert(total | {"bookings": total["bookings"] + 1})


@pytest.mark.parametrize(
    ("trigger", "options", "days_apart", "bookings"),
    [
        ("on_queue", {}, 3, 1),
        ("on_queue", {}, 20, 1),
        ("on_queue", {"sessions": True}, 3, 1),
        ("on_event_hub", {}, 3, 1),
        ("on_queue", {}, 30, 4),
        ("on_queue", {"retention": timedelta(days=28)}, 3, 4),
    ],
    ids=["frequent", "rare", "sessions", "a hub", "further apart than the retention", "a chosen retention"],
)
async def test_copies_for_four_months(trigger, options, days_apart, bookings):
    app, common = books()
    getattr(app, trigger)("invoices", identity="number", **common, **options)(book)
    session = {"session_id": "s1"} if "sessions" in options else {}

    harness = Harness(app)
    for _ in range(120 // days_apart):
        await harness.send("invoices", INVOICE, **session)
        await harness.advance(timedelta(days=days_apart))
    assert (await harness.get("books", "acme", "total"))["bookings"] == bookings


async def test_retries_of_a_request_do_not_keep_its_response():
    app, common = books()
    app.on_http("invoices", **common)(book)

    harness = Harness(app)
    for _ in range(3):
        await harness.request("POST", "invoices", INVOICE, idempotency_key="k1")
        await harness.advance(timedelta(days=20))
    assert (await harness.get("books", "acme", "total"))["bookings"] == 2


@pytest.mark.parametrize(("edit", "outcome"), [({}, Duplicate), ({"note": "corrected"}, Rejected)])
async def test_an_id_that_is_sent_again_keeps_a_deleted_entity_deleted(edit, outcome):
    app, common = books()

    @app.on_queue("invoices", identity="number", entity_id="number", **common)
    async def create(message: dict, work):
        work.create({"id": message["number"]})

    @app.on_queue("erasures", **common)
    async def erase(message: dict, work):
        await work.get(message["number"])
        work.delete(message["number"])

    harness = Harness(app)
    await harness.send("invoices", INVOICE)
    await harness.send("erasures", INVOICE)
    for _ in range(12):
        await harness.advance(timedelta(days=10))
        assert isinstance(await harness.send("invoices", INVOICE | edit), outcome)


async def test_redeliveries_cost_a_request_only_when_the_renewal_is_due(inbox):
    app, common = books()
    app.on_queue("invoices", **common | {"container": app.container("accounts", partition_key="/account")})(book)
    adapters = Adapters(store=lambda _: inbox.store, clock=inbox.clock)
    consumer = Runtime(app, {}, adapters).consumers["invoices"].consumer
    message = replace(delivery(INVOICE), enqueued_at=inbox.clock.now())
    await consumer.consume(message)

    requests = {}
    for day in range(1, 23):
        inbox.clock.advance(DAY.seconds)
        inbox.store.calls.clear()
        assert isinstance(await consumer.consume(replace(message, attempt=2)), Duplicate)
        requests |= {day: list(inbox.store.calls)} if inbox.store.calls else {}
    assert requests == {day: ["read", "commit"] for day in (7, 14, 21)}


@pytest.mark.parametrize(("seconds", "commits"), [(QUARTER - 1, 0), (QUARTER, 2)])
async def test_a_batch_shares_the_commits_of_its_renewals(inbox, seconds, commits):
    consumer = inbox.consumer(renews=True)
    await consumer.consume_all(many(150))
    inbox.clock.advance(seconds)
    inbox.store.calls.clear()

    assert kinds(await consumer.consume_all(many(150, attempt=2) * 2)) == [Duplicate] * 300
    assert inbox.store.calls.count("commit") == commits


async def test_a_marker_that_another_worker_renews_does_not_stop_the_other_renewals(inbox):
    consumer = inbox.consumer(renews=True)
    copies = many(3, attempt=2)
    await consumer.consume_all(copies)
    inbox.clock.advance(3 * QUARTER)

    inbox.store.on_commit = [lambda: inbox.consumer(renews=True).consume(copies[1])]
    await consumer.consume_all(copies)
    inbox.clock.advance(3 * QUARTER)
    assert kinds(await consumer.consume_all(copies)) == [Duplicate] * 3


async def test_a_failed_renewal_fails_no_copy(inbox):
    consumer = inbox.consumer(renews=True)
    await consumer.consume(delivery())
    inbox.clock.advance(QUARTER)

    inbox.store.on_commit = [TransientFailure("The database is down.")]
    assert isinstance(await consumer.consume(delivery(attempt=2), retry_budget=0), Duplicate)
    assert not inbox.store.on_commit


@pytest.mark.parametrize(
    ("trigger", "options", "bookings"),
    [
        ("on_queue", {}, 1),
        ("on_queue", {"sessions": True}, 1),
        ("on_event_hub", {}, 1),
        ("on_queue", {"retention": timedelta(days=28)}, 4),
    ],
    ids=["a queue", "sessions", "a hub", "a chosen retention"],
)
@pytest.mark.parametrize("store", ["container", "table"])
async def test_an_edited_item_that_is_sent_for_four_months(store, trigger, options, bookings):
    app = IdempotentApp(database="shop")
    container = getattr(app, store)("books", partition_key="/firm")
    getattr(app, trigger)("invoices", identity="number", container=container, partition="firm", **options)(book)
    session = {"session_id": "s1"} if "sessions" in options else {}

    harness = Harness(app)
    for day in range(0, 120, 3):
        await harness.send("invoices", INVOICE | {"note": "corrected" if day else "first"}, **session)
        await harness.advance(timedelta(days=3))
    assert (await harness.get("books", "acme", "total"))["bookings"] == bookings


class Invoice(BaseModel):
    firm: str
    number: str
    cents: int


@pytest.mark.parametrize(
    ("trigger", "options", "outcome"),
    [
        ("on_queue", {}, Duplicate),
        ("on_event_hub", {}, Duplicate),
        ("on_queue", {"retention": timedelta(days=28)}, Processed),
    ],
    ids=["a queue", "a hub", "a chosen retention"],
)
async def test_an_item_that_is_invalid_for_two_months_and_then_corrected(trigger, options, outcome):
    app, common = books()

    @getattr(app, trigger)("invoices", identity="number", **common, **options)
    async def file_invoice(invoice: Invoice, work): ...

    harness = Harness(app)
    valid = {"firm": "acme", "number": "7", "cents": 500}
    await harness.send("invoices", valid)
    for _ in range(6):
        await harness.advance(timedelta(days=10))
        assert (await harness.send("invoices", valid | {"cents": "n/a"})).reason == "Malformed"

    assert isinstance(await harness.send("invoices", valid), outcome)


@pytest.mark.parametrize("cents", [500, "n/a"], ids=["a copy", "an invalid copy"])
async def test_a_copy_does_not_extend_the_life_of_an_entity(cents):
    app, common = books()

    @app.on_queue("invoices", identity="number", entity_id="number", **common)
    async def file_invoice(invoice: Invoice, work):
        work.create({"id": invoice.number, "ttl": 40 * DAY.seconds})

    harness = Harness(app)
    for sent in (500, cents):
        await harness.send("invoices", INVOICE | {"cents": sent})
        await harness.advance(timedelta(days=21))
    assert await harness.get("books", "acme", "17") is None


async def create_invoice(message, work):
    if "is_refused" in message:
        raise Refused("The invoice is void.")
    work.create({"id": "invoice", **message})


async def erase_invoice(message, work):
    await work.get("invoice")
    work.delete("invoice")


def invoicing(bench, retention):
    return bench.consumer(handler=create_invoice, placement=EntityAsMarker(lambda _: "invoice", retention), renews=True)


@pytest.mark.parametrize(
    ("later", "is_kept"),
    [(delivery(attempt=2), True), (delivery({"is_refused": True}, message_id="m2", attempt=2), False)],
    ids=["a copy", "another message"],
)
@pytest.mark.parametrize(("retention", "days"), [(DAY, 1), (None, 30)], ids=["a retention", "the default"])
async def test_only_a_copy_of_its_own_message_keeps_a_tombstone(inbox, retention, days, later, is_kept):
    await invoicing(inbox, retention).consume(delivery())
    await inbox.consumer(name="erase", handler=erase_invoice).consume(delivery())

    inbox.clock.advance(3 * QUARTER * days)
    await invoicing(inbox, retention).consume(later)
    inbox.clock.advance(3 * QUARTER * days)
    assert bool(await inbox.memory.read("1", "invoice")) is is_kept


async def test_an_entity_may_have_its_own_field_renewed_at(inbox):
    message = delivery({"renewedAt": "last spring"})
    await invoicing(inbox, DAY).consume(message)

    assert isinstance(await invoicing(inbox, DAY).consume(message), Duplicate)


async def test_a_marker_without_a_time_to_live_does_not_get_one(inbox):
    consumer = inbox.consumer(renews=True)
    await consumer.consume(delivery())
    stored = await inbox.memory.read("1", f"marker-{inbox.events[-1].key}")
    await inbox.memory.commit("1", [Replace(stored.id, stored.body, stored.etag)])
    inbox.clock.advance(QUARTER)

    assert isinstance(await consumer.consume(delivery(attempt=2)), Duplicate)
    assert (await inbox.memory.read("1", stored.id)).ttl is None


async def test_a_batch_of_edited_items_keeps_its_markers(inbox):
    consumer = inbox.consumer(renews=True)
    assert kinds(await consumer.consume_all(many(3))) == [Processed] * 3

    edited = [replace(message, body=b'{"amount": 6}') for message in many(3)]
    for _ in range(4):
        inbox.clock.advance(3 * QUARTER)
        assert kinds(await consumer.consume_all(edited)) == [Rejected] * 3


async def test_a_cached_marker_rejects_other_content_only_until_its_renewal_is_due(inbox):
    app, common = books()
    app.on_queue("invoices", **common | {"container": app.container("accounts", partition_key="/account")})(book)
    adapters = Adapters(store=lambda _: inbox.store, clock=inbox.clock)
    consumer = Runtime(app, {}, adapters).consumers["invoices"].consumer
    await consumer.consume(delivery(INVOICE))

    renewed_on = []
    for day in range(1, 60):
        inbox.clock.advance(DAY.seconds)
        inbox.store.calls.clear()
        assert isinstance(await consumer.consume(delivery(INVOICE | {"note": "corrected"}, attempt=2)), Rejected)
        renewed_on += [day] * inbox.store.calls.count("commit")
    assert renewed_on == list(range(7, 60, 7))


async def test_a_renewal_drops_the_results_and_takes_a_raised_retention(inbox):
    async def look_up(key):
        return "Ada"

    async def greet(message, work):
        return await work.effect("look up", look_up, request=message)

    options = {"handler": greet, "effects": [Effect(name="look up")], "renews": True}
    await inbox.consumer(**options).consume(delivery())
    inbox.clock.advance(QUARTER)
    raised = inbox.consumer(**options, placement=InboxMarker(RetentionWindow(2 * DAY.seconds)))
    await raised.consume(delivery(attempt=2))

    stored = await inbox.memory.read("1", f"marker-{inbox.events[-1].key}")
    assert ("Ada" in str(stored.body), stored.ttl) == (False, 2 * DAY.seconds)
    assert (await raised.consume(delivery(attempt=2))).result is None


async def test_a_command_finds_a_renewed_marker_and_does_not_renew_it(inbox):
    consumer = inbox.consumer(renews=True)
    message = replace(delivery(attempt=2), enqueued_at=inbox.clock.now())
    await consumer.consume(message)
    inbox.clock.advance(3 * QUARTER)
    await consumer.consume(message)

    advice = []
    for _ in range(2):
        inbox.clock.advance(3 * QUARTER)
        advice += [prediction.advice for prediction in await predict(consumer, [[message]])]
    assert advice == [Advice.DONE, Advice.SKIP]
