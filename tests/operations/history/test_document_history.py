"""Tests that `explain` and the console find what happened to a document, and say what they could not check."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Replace, Unsent
from shared.idempotency.outbox.stored_messages import MAX_KEPT_LENGTH
from shared.operations.environment import cosmos_queries
from shared.operations.failed_messages.identification import deliveries_when_sent
from shared.stores.cosmos_paging import Query
from tests.support.console import console  # noqa: F401
from tests.support.forms import Page

APP = "tests.operations.orders_app:app"
TOO_LONG_TO_KEEP = "x" * MAX_KEPT_LENGTH


def body(step="Placed", order="order-1", shop="north", customer="ann", fees=(), note=""):
    fields = {"step": step, "order": order, "shop": shop, "customer": customer, "fees": fees, "note": note}
    return json.dumps(fields).encode()


async def relay(hotel, to=None, *, shop="north", ago=timedelta()):
    """Mark a shop's unsent messages as sent, and deliver them to the consumer `to`."""
    store = hotel.services.runtime.stores["shops"]
    for stored in await hotel.services.queries("shops").with_prefix("outbox-", 100):
        document = await store.read(shop, stored.id)
        unsent = document and Unsent.read(document.whole, partition=shop, etag=document.etag)
        if not unsent:
            continue
        await store.commit(shop, [Replace(stored.id, unsent.sent(datetime.now(UTC) - ago, keeps=True), document.etag)])
        if to:
            declared = hotel.services.consumers[to]
            await declared.consumer.consume_all(deliveries_when_sent(declared, unsent.message))


async def explained(hotel, id="order-1", code=0):
    return await hotel.cli.json("explain", id, code=code)


def processed(history):
    return [(event["message_id"], event["partition"]) for event in history["events"] if event["what"] == "processed"]


def notes(history):
    return " ".join(history["notes"])


@pytest.mark.parametrize("queue", ["steps", "picks"], ids=["Cosmos DB", "a table"])
async def test_a_documents_id_finds_its_writers_and_not_its_neighbours(hotel, queue):
    await hotel.deliver(body(), "placing", queue)
    await hotel.deliver(body(order="order-10"), "unrelated", queue)
    await hotel.deliver(body(order="order-2", shop="south"), "placing", queue)
    await hotel.deliver(body("Packed"), "packing", queue)

    history = await explained(hotel)
    assert processed(history) == [("placing", "north"), ("packing", "north")]
    assert "order-1 is a document in" in notes(history)
    assert "partition's history" not in notes(history)


async def test_a_message_that_only_guards_a_document_is_no_writer(hotel):
    await hotel.deliver(body(), "placing", "steps")
    await hotel.deliver(body("Viewed"), "viewing", "steps")
    assert processed(await explained(hotel)) == [("placing", "north")]


async def test_a_marker_inside_an_entity_is_found_by_each_document_even_after_a_deletion(hotel):
    await hotel.deliver(body(), "opening", "openings")
    await hotel.deliver(body("Erased"), "erasing", "steps")

    history = await explained(hotel)
    assert processed(history) == [("opening", "north"), ("erasing", "north")]
    assert "order-1 was a document" in notes(history)
    assert processed(await explained(hotel, "latest")) == [("opening", "north")]


@pytest.mark.parametrize("note", ["", TOO_LONG_TO_KEEP], ids=["by its key", "by its reference"])
@pytest.mark.parametrize(
    ("step", "reader", "partition"),
    [("Shipped", "events/billing", "ann"), ("Paid", "events/ledger", "north"), ("Returned", "events/returns", "ann")],
    ids=["another container", "the same partition", "a table"],
)
async def test_the_history_passes_through_a_consumer_with_an_identity(hotel, step, reader, partition, note):
    await hotel.deliver(body(step, fees=["fee-1"], note=note), "first", "steps")
    await relay(hotel, reader)
    await hotel.deliver(body(step, "order-2", "south", "bob", ["fee-1"], note), "first", "steps")
    await relay(hotel, reader, shop="south")

    history = await explained(hotel)
    assert processed(history) == [("first", "north"), ("fee-1", partition)]
    assert "Not checked: whether" not in notes(history)


async def test_a_kept_message_is_followed_however_late_it_was_processed(hotel):
    await hotel.deliver(body("Shipped", fees=["fee-1"]), "shipping", "steps")
    await relay(hotel, "events/billing", ago=timedelta(hours=1))
    assert ("fee-1", "ann") in processed(await explained(hotel, "shipping"))


@pytest.mark.parametrize(("step", "reader"), [("Shipped", "events/billing"), ("Returned", "events/returns")])
async def test_a_large_message_that_was_processed_late_is_reported_as_not_checked(hotel, step, reader):
    await hotel.deliver(body(step, fees=["fee-1"], note=TOO_LONG_TO_KEEP), "first", "steps")
    await relay(hotel, reader, ago=timedelta(hours=1))

    history = await explained(hotel)
    assert processed(history) == [("first", "north")]
    assert notes(history).count("Not checked: whether") == 1
    assert f"Not checked: whether {reader} processed 1 of" in notes(history)


async def test_a_container_is_scanned_at_most_ten_times_for_one_step(hotel, monkeypatch):
    await hotel.deliver(body("Shipped", fees=[f"fee-{n}" for n in range(12)], note=TOO_LONG_TO_KEEP), "m", "steps")
    await relay(hotel)
    search, scopes = cosmos_queries.CosmosQueries.referring_to, []

    async def counted(queries, references, within):
        scopes.append(within)
        return await search(queries, references, within)

    monkeypatch.setattr(cosmos_queries.CosmosQueries, "referring_to", counted)
    assert "whether events/billing processed 12 of" in notes(await explained(hotel))
    assert sum(isinstance(scope, tuple) for scope in scopes) == 10


async def test_a_once_function_with_its_own_identity_is_reported_as_not_checked(hotel):
    await hotel.deliver(body("Mailed", fees=["fee-1"]), "mailing", "steps")
    await relay(hotel)
    assert "Not checked: whether send-mail processed 1 of" in notes(await explained(hotel))


async def test_a_subject_is_shown_before_and_after_sending(hotel):
    await hotel.deliver(body("Shipped", fees=["fee-1"]), "shipping", "steps")
    assert "to events (Shipped), not sent yet" in (await hotel.cli("explain", "order-1")).out
    await relay(hotel)

    ran = await hotel.cli("explain", "order-1")
    assert "to events (Shipped), sent" in ran.out
    assert "No subscription" not in ran.out


async def test_a_subject_that_no_subscription_takes_is_noted(hotel):
    await hotel.deliver(body("Shiped", fees=["fee-1"], note=TOO_LONG_TO_KEEP), "shipping", "steps")
    await relay(hotel)

    history = await explained(hotel)
    assert "No subscription of events in topology.json takes the subject Shiped." in history["notes"]
    assert "Not checked: whether" not in notes(history)


async def test_a_failed_message_counts_if_its_body_has_the_whole_id_however_it_is_escaped(hotel):
    await hotel.deliver(body(order="café+1"), "placing", "steps")
    bodies = {
        "plain": '{"order": "café+1"}',
        "escaped": '{"orders": ["caf\\u00E9\\u002B1"]}',
        "cut off": '{"order": "café+1", "note": "\\',
        "another": '{"order": "café+10"}',
    }
    await hotel.dead_letter(*(ServiceBusMessage(text, message_id=id) for id, text in bodies.items()), queue="steps")

    events = (await explained(hotel, "café+1"))["events"]
    assert {event["message_id"] for event in events if event["failed"]} == {"plain", "escaped", "cut off"}


async def test_the_failed_message_of_a_document_that_was_never_created_is_found(hotel):
    await hotel.dead_letter(ServiceBusMessage(body(), message_id="placing"), queue="steps")
    assert [event["what"] for event in (await explained(hotel))["events"]] == ["dead-lettered"]


async def test_a_message_id_does_not_find_failed_messages_by_their_bodies(hotel):
    await hotel.deliver(body(), "7", "steps")
    await hotel.dead_letter(ServiceBusMessage(body(note="7"), message_id="8"), queue="steps")
    assert [event["what"] for event in (await explained(hotel, "7"))["events"]] == ["processed"]


async def test_an_id_that_over_ten_partitions_share_is_reported_as_not_checked(hotel):
    for number in range(10):
        await hotel.deliver(body(shop=f"shop-{number}"), "placing", "steps")
    assert len(processed(await explained(hotel))) == 10

    await hotel.deliver(body(), "placing", "steps")
    assert "over 10 partitions have such a document" in notes(await explained(hotel, code=1))


async def test_a_search_that_stops_before_the_end_of_a_partition_says_so(hotel, monkeypatch):
    monkeypatch.setattr(cosmos_queries, "MAX_SEARCHED", 2)
    await hotel.deliver(body(), "placing", "steps")
    assert "were searched for its writers" not in notes(await explained(hotel))

    await hotel.deliver(body("Packed"), "packing", "steps")
    assert "were searched for its writers" in notes(json.loads((await hotel.cli("explain", "order-1", "--json")).out))


async def test_a_large_partition_is_searched_page_by_page(hotel, monkeypatch):
    await hotel.deliver(body(), "placing", "steps")
    for start in range(0, 1_100, 100):
        fillers = [Create(f"filler-{n}", {"id": f"filler-{n}"}) for n in range(start, start + 100)]
        await hotel.services.runtime.stores["shops"].commit("north", fillers)
    read_page, sizes = Query._page, []

    async def counted(*arguments):
        items = await read_page(*arguments)
        sizes.append(len(items))
        return items

    monkeypatch.setattr(Query, "_page", counted)
    assert processed(await explained(hotel)) == [("placing", "north")]
    assert max(sizes) == 1_000


async def test_a_history_that_is_older_than_the_outbox_says_so(hotel):
    await hotel.deliver(body(), "placing", "steps")
    assert "The outbox forgets" not in notes(await explained(hotel))

    store = hotel.services.runtime.stores["shops"]
    [stored] = await hotel.services.queries("shops").with_prefix("marker-", 10)
    document = await store.read("north", stored.id)
    marker = document.body["marker"] | {"processedAt": (datetime.now(UTC) - timedelta(days=8)).isoformat()}
    await store.commit("north", [Replace(stored.id, {**document.body, "marker": marker}, document.etag)])
    assert "The outbox forgets a message 7 days after" in notes(await explained(hotel))


async def test_a_latest_state_says_that_its_writers_leave_no_marker(hotel):
    await hotel.deliver(body(), "pricing", "prices")
    ran = await hotel.cli("explain", "order-1")
    assert "no message that wrote it was found" in ran.out
    assert "latest_state=True leave no marker" in ran.out


async def test_an_unknown_id_gets_the_kinds_of_id_that_can_be_searched(hotel, console):  # noqa: F811
    for text in ((await hotel.cli("explain", "order-1")).out, await console.get("/history?id=order-1")):
        assert "No record found" in text
        assert "the id of a document" in text


async def test_the_console_shows_the_history_with_an_arrow_to_a_consumer_with_an_identity(hotel, console):  # noqa: F811
    await hotel.deliver(body("<b>Placed", fees=["fee-0"]), "placing", "steps")
    await relay(hotel)
    await hotel.deliver(body("Shipped", fees=["fee-1"]), "shipping", "steps")
    await relay(hotel, "events/billing")

    page = await console.get("/history?id=order-1")
    assert all(f"message {id} from" in page for id in ("placing", "shipping", "fee-1"))
    assert "takes the subject &lt;b&gt;Placed" in page
    assert "<b>Placed" not in page
    assert page.count('class="arrow"') == 1


async def test_a_receiver_with_an_identity_and_a_slow_clock_follows_the_publisher(hotel):
    await hotel.deliver(body("Shipped", fees=["fee-1"]), "shipping", "steps")
    await relay(hotel, "events/billing")

    store = hotel.services.runtime.stores["customers"]
    [stored] = await hotel.services.queries("customers").with_prefix("marker-", 10)
    document = await store.read("ann", stored.id)
    marker = document.body["marker"] | {"processedAt": (datetime.now(UTC) - timedelta(minutes=1)).isoformat()}
    await store.commit("ann", [Replace(stored.id, {**document.body, "marker": marker}, document.etag)])
    assert processed(await explained(hotel)) == [("shipping", "north"), ("fee-1", "ann")]


async def test_the_history_links_to_the_document_and_that_to_its_own_history(hotel, console):  # noqa: F811
    await hotel.deliver(body(shop="north/east"), "placing", "steps")
    await hotel.deliver(body(order="order-2", shop="north/east"), "neighbour", "steps")
    await hotel.deliver(body(shop="south"), "other-tenant", "steps")

    found = await console.get("/history?id=order-1")
    [link] = [link for link in Page(found).links if link.startswith("/documents/one") and "east" in link]
    own = await console.follow(await console.get(link), "Message history")

    assert [f"message {id}" in own for id in ("placing", "neighbour", "other-tenant")] == [True, False, False]


@pytest.mark.parametrize(("queue", "container"), [("steps", "shops"), ("picks", "stock")])
async def test_a_full_name_finds_a_document_whose_id_many_partitions_have(hotel, queue, container):
    for number in range(12):
        await hotel.deliver(body(shop=f"shop-{number}"), f"placing-{number}", queue)
    assert processed(await explained(hotel, f"{container}/shop-11/order-1")) == [("placing-11", "shop-11")]


async def test_a_full_name_selects_its_container_and_a_document_that_is_named_after_its_partition(hotel):
    await hotel.deliver(body(order="north"), "placing", "steps")
    await hotel.deliver(body(order="north"), "picking", "picks")
    await hotel.deliver(body(), "neighbour", "steps")
    assert processed(await explained(hotel, "shops/north/north")) == [("placing", "north")]


@pytest.mark.parametrize("name", ["shops/order-1", "elsewhere/north/order-1"])
async def test_another_name_with_slashes_is_no_document(hotel, name):
    await hotel.deliver(body(), "placing", "steps")
    assert (await explained(hotel, name, code=1))["events"] == []


async def test_a_full_name_finds_only_the_failed_messages_of_its_partition(hotel):
    await hotel.deliver(body(), "placing", "steps")
    messages = [ServiceBusMessage(body(shop=shop), message_id=f"failed-{shop}") for shop in ("north", "south")]
    await hotel.dead_letter(*messages, queue="steps")

    events = (await explained(hotel, "shops/north/order-1"))["events"]

    assert [event["message_id"] for event in events if event["failed"]] == ["failed-north"]


@pytest.mark.parametrize("path", ["/history?id=order-1", "/history?id=shops/north/order-1", "/audit?id=order-1"])
async def test_a_save_in_the_editor_is_found_by_the_documents_id(hotel, console, path):  # noqa: F811
    for order in ("order-1", "order-2"):
        await hotel.deliver(body(order=order), order + "-placing", "steps")
        await console.submit(await console.get(f"/documents/one?container=shops&partition=north&id={order}"), "Save")

    page = await console.get(path)

    table = page.partition("<tbody>")[2]
    assert ("shops/north/order-1" in table, "shops/north/order-2" in table) == (True, False)


async def test_a_tombstone_has_no_link(hotel, console):  # noqa: F811
    await hotel.deliver(body(), "opening", "openings")
    await hotel.deliver(body("Erased"), "erasing", "steps")
    assert "/documents/one" not in await console.get("/history?id=order-1")


async def test_a_deleted_document_is_not_called_a_queued_message(hotel, console):  # noqa: F811
    await hotel.deliver(body(), "placing", "steps")
    await hotel.deliver(body("Erased"), "erasing", "steps")

    assert "No record found. If this is the id of a deleted document" in await console.get("/history?id=order-1")
    gone = await console.get("/documents/one?container=shops&partition=north&id=order-1", 404)
    assert "message erasing" in await console.follow(gone, "History of the partition")
