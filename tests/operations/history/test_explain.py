"""Tests that `explain` and the console show a message's processing, failures, operator actions and duplicates."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp.test_utils import TestClient, TestServer
from azure.servicebus import ServiceBusMessage

from local.monitor import INSTRUMENTATION_KEY, Monitor
from shared.console.auth import Auth
from shared.console.server import site
from shared.idempotency import Create, EntityAsMarker, Fingerprint, Marker, SystemClock
from shared.operations.environment.cosmos_queries import CosmosQueries
from shared.stores.cosmos_paging import Query
from tests.support.counter import Bench, delivery
from tests.support.examples import ORDER_ID
from tests.support.hotel import booking
from tests.support.terminal import WHY

KEY, OTHER_KEY = "a" * 40, "b" * 40
DONE_AT = datetime(2026, 1, 31, 12, tzinfo=UTC)


async def app(hotel, insights: str | None, key: str = KEY) -> Any:
    """Store one order's deduplication marker, and point the test app at the given Application Insights."""
    marker = Marker(
        key=key,
        consumer="place_order",
        source="orders",
        message_id=f"{ORDER_ID}/placed",
        fingerprint=Fingerprint.of(b"{}"),
        attempt_id="the-first",
        delivery_attempt=1,
        processed_at=DONE_AT,
        result=None,
    )
    stored = {"id": f"marker-{KEY}", "marker": marker.to_json()}
    await hotel.rooms.commit(ORDER_ID, [Create(stored["id"], stored)])
    hotel.services.insights = hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = insights
    return hotel


def ended(outcome: str, attempt: int, after: timedelta = timedelta(seconds=30), key: str = KEY) -> dict[str, Any]:
    """Return the record that is logged after a message is handled, in the format of the Azure Monitor exporter."""
    fields = {"event": "DeliveryEnded", "outcome": outcome, "key": key, "attempt": str(attempt)}
    properties = {**fields, "attemptId": f"{outcome}-{attempt}"}
    return {
        "name": "Microsoft.ApplicationInsights.Message",
        "time": (DONE_AT + after).isoformat(),
        "iKey": INSTRUMENTATION_KEY,
        "data": {"baseType": "MessageData", "baseData": {"ver": 2, "message": "ended", "properties": properties}},
    }


@pytest.fixture
async def insights(tmp_path: Path) -> AsyncIterator[str]:
    """Run a local Application Insights and yield its connection string.

    It holds log records for two duplicates of the message with `KEY`, and other records that must not be listed.
    """
    items = [
        ended("processed", 1, timedelta(milliseconds=5)),
        ended("duplicate", 2),
        ended("duplicate", 3, timedelta(days=2)),
        ended("duplicate", 4, timedelta(days=-1)),
        ended("duplicate", 5, timedelta(seconds=-1), OTHER_KEY),
    ]
    async with Monitor.serving(directory=tmp_path) as monitor, aiohttp.ClientSession() as session:
        await session.post(f"{monitor.endpoint}v2.1/track", json=items)
        yield monitor.connection_string


async def printed(app: Any) -> str:
    """Run `explain` for the order and return its output."""
    ran = await app.cli("explain", ORDER_ID)
    assert ran.code == 0
    return ran.out


async def shown(app: Any) -> str:
    """Return the HTML of the order's history page in the console."""
    auth = Auth(root="")
    async with TestClient(TestServer(site(app.services, auth))) as client:
        await client.get("/style.css", params={"token": auth.token or ""})
        return await (await client.get("/history", params={"id": ORDER_ID})).text()


async def test_duplicates_are_listed_in_order_after_the_first_processing(insights: str, hotel) -> None:
    """The list omits duplicates of other messages, and duplicates logged before this message was processed."""
    text = await printed(await app(hotel, insights))
    first, *later = [line for line in text.splitlines() if "place_order" in line]
    assert "processed" in first
    assert [(line[:23], line.partition("duplicate delivery")[2].strip()) for line in later] == [
        ("2026-01-31 12:00:30.000", f"changed nothing: message {ORDER_ID}/placed, delivery 2"),
        ("2026-02-02 12:00:00.000", f"changed nothing: message {ORDER_ID}/placed, delivery 3"),
    ]
    assert f"delivery 3, attempt duplicate-3, key {KEY}" in (await hotel.cli("explain", ORDER_ID, "--json")).out


async def test_a_duplicate_is_found_despite_clock_skew(insights: str, hotel) -> None:
    """The clock of the instance that logged the duplicate is behind, so its record is older than the marker."""
    await app(hotel, insights, OTHER_KEY)
    processed, duplicate = (await hotel.cli.json("explain", ORDER_ID))["events"]
    assert (processed["what"], "attempt duplicate-5" in duplicate["text"]) == ("processed", True)
    assert "duplicate delivery" in await shown(hotel)


async def test_the_history_diagram_shows_duplicates_in_their_consumers_lane(insights: str, hotel) -> None:
    picture = (await shown(await app(hotel, insights))).partition("<svg")[2].partition("</svg>")[0]
    assert (picture.count(">duplicate delivery<"), picture.count('class="lane" x="204"')) == (2, 1)


async def test_without_telemetry_the_history_is_shown_with_a_note(hotel) -> None:
    for text in (await printed(await app(hotel, None)), await shown(hotel)):
        assert "placed from orders" in text
        assert "Duplicate deliveries are not shown (Application Insights: the settings lack" in text


async def test_an_invalid_marker_key_is_not_inserted_into_the_query(insights: str, hotel) -> None:
    text = await printed(await app(hotel, insights, key='"]); traces //'))
    assert ("placed from orders" in text, "Application Insights" in text) == (True, False)


async def events(hotel, id: str) -> list[str]:
    return sorted(each["what"] for each in (await hotel.cli.json("explain", id))["events"])


async def test_a_partition_shows_its_failures_and_its_blocked_session(hotel) -> None:
    await hotel.dead_letter(*(ServiceBusMessage(booking(room, nights="many"), message_id=f"m{room}") for room in "78"))
    await hotel.park(booking("7"), "e1")
    await hotel.park(booking("8"), "e2")
    await hotel.deliver(booking("7", fault="Refused"), "s1", "stays")
    assert await events(hotel, "7") == ["dead-lettered", "parked", "session blocked"]
    assert await events(hotel, "s1") == ["session blocked"]
    await hotel.rooms.commit("7", [Create("line-1", {"id": "line-1", "type": "line"})])
    assert (await hotel.cli.json("explain", "7"))["documents"] == ["rooms 7: line line-1"]


async def test_a_partitions_history_names_each_failed_message_and_says_what_it_leaves_out(hotel) -> None:
    await hotel.dead_letter(ServiceBusMessage(booking("7", nights="many"), message_id="m7"))
    await hotel.rooms.commit("8", [Create("line-1", {"id": "line-1"})])

    histories = {id: await hotel.cli("explain", id) for id in ("7", "8", "m7")}

    assert "(bookings:1, message m7)" in " ".join(histories["7"].out.split())
    assert {id for id, ran in histories.items() if "can miss messages" in ran.out + ran.err} == {"7", "8"}


async def test_an_http_key_shows_the_failures_and_actions_of_published_messages(hotel) -> None:
    await hotel.deliver(booking("7", confirm=True), "my-key", "desk", source="http/desk/principal:someone")
    found = await hotel.cli.json("explain", "my-key")
    assert found["documents"] == ["rooms 7: total"], "a document without a type"
    [sent] = [each["sends"] for each in found["events"] if each["sends"]]
    await hotel.cli.json("parked", "discard", await hotel.park(b"{", sent), *WHY)
    assert await events(hotel, "my-key") == ["Discarded", "parked", "processed", "published"]


async def test_a_large_partition_is_not_read_whole(hotel, monkeypatch) -> None:
    await hotel.deliver(booking("7"), "m")
    for start in range(0, 500, 100):
        await hotel.rooms.commit("7", [Create(str(n), {"id": str(n)}) for n in range(start, start + 100)])
    page, read = Query._page, []

    async def counted(*arguments):
        read.extend(items := await page(*arguments))
        return items

    monkeypatch.setattr(Query, "_page", counted)
    assert await events(hotel, "m") == ["processed"]
    assert len(read) < 30
    assert "Only the newest 100 documents" in (await hotel.cli("explain", "7")).out
    assert len(read) < 140


async def test_an_old_http_key_needs_the_index(hotel, monkeypatch) -> None:
    monkeypatch.setattr("shared.operations.search.markers._MAX_UNINDEXED", 1)
    await hotel.deliver(booking("7"), "my-key", "desk", source="http/desk/principal:someone")
    hotel.cosmos.clock.advance(5)
    await hotel.deliver(booking("8"), "later")
    assert "index /marker/messageId/?" in (await hotel.cli.json("explain", "my-key", code=1))["notes"][0]
    monkeypatch.setattr(CosmosQueries, "indexes_message_ids", lambda *_: True)
    assert await events(hotel, "my-key") == ["processed"]


async def test_the_marker_of_an_earlier_entity_with_the_same_id_is_found(hotel) -> None:
    async def rent(message, work):
        work.create({"id": "locker"})

    async def release(message, work):
        await work.get("locker")
        work.delete("locker")

    common = {"store": hotel.rooms, "clock": SystemClock()}
    renting = Bench(EntityAsMarker(lambda _: "locker"), rent).consumer(name="rent", **common)
    await renting.consume(delivery(message_id="first", account="7"))
    await Bench(handler=release).consumer(**common).consume(delivery(message_id="release", account="7"))
    await renting.consume(delivery(message_id="second", account="7"))
    assert await events(hotel, "7") == ["processed"] * 3
    text = (await hotel.cli("explain", "first", "--json")).out
    assert ("message first from" in text, "marker expires" in text, "message second" in text) == (True, True, False)
