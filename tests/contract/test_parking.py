"""Tests parking (saving a rejected event for an operator) against Azurite.

Each event must be stored exactly once, whatever it contains. A failure to store it must always raise an exception.
"""

import asyncio
import json
import logging
import random
import re
import threading
import traceback
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

import pytest
from aiohttp import web
from azure.core.exceptions import HttpResponseError, ResourceNotFoundError
from azure.storage.queue import generate_account_sas
from hypothesis import given, settings
from hypothesis import strategies as st

from local.stack.azurite import ACCOUNT_KEY
from shared.idempotency import TransientFailure
from shared.operations.errors import first_line
from shared.parking.reading import ParkedRows
from shared.parking.rows import row_of
from shared.parking.storage_account import Clients, KeyedAccount, connect
from shared.parking.table import TableParkingLot
from tests.support import parked

UNREACHABLE = "http://127.0.0.1:1/devstoreaccount1"
"""An endpoint at which nothing listens."""


class ParkingBench:
    """Saves ("parks") rejected events under a consumer name unique to the test, and reads back the rows and blobs."""

    def __init__(self, connection_string: str, **changes: Any) -> None:
        self.consumer = uuid4().hex
        self.clients = connect(KeyedAccount(connection_string))
        self.lot = TableParkingLot(lambda: connect(KeyedAccount(connection_string)), **changes)

    async def park(self, **changes: Any) -> bool:
        return await self.lot.park(parked.event(**{"consumer": self.consumer} | changes))

    async def rows(self) -> list[dict[str, Any]]:
        mine = self.clients.table.query_entities("Consumer eq @consumer", parameters={"consumer": self.consumer})
        with suppress(ResourceNotFoundError):  # the table does not exist yet
            return [dict(row) async for row in mine]
        return []

    async def blob(self, name: str) -> bytes:
        download = await self.clients.container.download_blob(name)
        return bytes(await download.readall())

    async def blobs(self) -> list[str]:
        return [
            name
            async for name in self.clients.container.list_blob_names(
                name_starts_with=self.consumer, response_format="xml"
            )
        ]

    async def close(self) -> None:
        await self.lot.close()
        await self.clients.close()


@asynccontextmanager
async def opened(connection_string: str, **changes: Any) -> AsyncIterator[ParkingBench]:
    bench = ParkingBench(connection_string, **changes)
    try:
        yield bench
    finally:
        await bench.close()


@pytest.fixture
async def bench(storage: str) -> AsyncIterator[ParkingBench]:
    async with opened(storage) as bench:
        yield bench


def with_endpoint(storage: str, endpoint: str, url: str) -> str:
    """Return the connection string with one endpoint replaced."""
    return re.sub(rf"{endpoint}=[^;]*", f"{endpoint}={url}", storage)


async def test_a_parked_event_is_stored_with_its_reason_position_properties_and_body(bench: ParkingBench) -> None:
    await bench.park(body=b"\x1f\x8b\x00\xff", properties={"tenant": "a"})
    [row] = await bench.rows()
    assert (row["Reason"], row["Description"]) == ("Malformed", "quantity: Input should be a decimal number")
    assert (row["Hub"], row["Partition"], row["SequenceNumber"].value) == ("stock-movements", "2", 41)
    assert row["Body"] == b"\x1f\x8b\x00\xff"
    assert json.loads(row["Message"])["properties"] == {"tenant": "a"}


async def test_an_event_parked_twice_is_one_row(bench: ParkingBench) -> None:
    """Saving the same event again returns False, and does not overwrite a note that an operator added to its row."""
    assert await bench.park()
    [row] = await bench.rows()
    await bench.clients.table.update_entity({**row, "Note": "Ada looks into it"})
    assert await asyncio.gather(*(bench.park() for _ in range(3))) == [False] * 3
    [row] = await bench.rows()
    assert row["Note"] == "Ada looks into it"


@pytest.mark.parametrize("reopens", [False, True], ids=["hub", "webhook"])
async def test_only_a_webhook_event_reopens_its_settled_row(bench: ParkingBench, reopens: bool) -> None:
    await bench.park()
    [row] = await bench.rows()
    await bench.clients.table.update_entity({**row, "State": "Discarded", "Note": "Asked the sender"})
    properties = {"large": "x" * 40_000}
    again = replace(parked.event(consumer=bench.consumer, properties=properties), description="New.", reopens=reopens)
    assert sum(await asyncio.gather(*(bench.lot.park(again) for _ in range(3)))) == reopens
    rows = ParkedRows(bench.clients)
    [kept] = [each async for each in rows.all() if each.consumer == bench.consumer]
    assert (kept.state, kept.earlier_action) == ((None, "Discarded") if reopens else ("Discarded", None))
    assert (kept.description == "New.", (await rows.opened(kept)).properties == properties) == (reopens, reopens)
    assert (await bench.rows())[0]["Note"] == "Asked the sender"


async def test_a_reused_id_with_another_position_or_body_gets_its_own_row(bench: ParkingBench) -> None:
    assert await bench.park()
    assert await bench.park(sequence_number=42)
    assert await bench.park(body=b"[]")
    assert len(await bench.rows()) == 3


@pytest.mark.parametrize("size", [64 * 1024 + 1, 1024 * 1024])
async def test_a_body_over_the_property_limit_is_stored_in_a_blob(bench: ParkingBench, size: int) -> None:
    """The first size is one byte over Table storage's property limit, and the second is the largest possible event.

    Saving the event twice creates only one blob.
    """
    body = random.randbytes(size)  # noqa: S311
    for _ in range(2):
        await bench.park(body=body)
    [row] = await bench.rows()
    assert "Body" not in row
    assert await bench.blobs() == [row["BodyBlob"]]
    assert await bench.blob(row["BodyBlob"]) == body


async def test_the_largest_body_stays_in_the_row_while_large_properties_go_to_a_blob(bench: ParkingBench) -> None:
    properties = {f"p{n}": "é" * 1000 for n in range(200)}
    await bench.park(body=b"x" * 65_536, properties=properties)
    [row] = await bench.rows()
    assert row["Body"] == b"x" * 65_536
    assert json.loads(await bench.blob(row["MessageBlob"]))["properties"] == properties


@pytest.mark.parametrize(("size", "in_row"), [(32 * 1024, True), (32 * 1024 + 1, False)])
async def test_a_message_is_in_the_row_as_long_as_it_fits(bench: ParkingBench, size: int, in_row: bool) -> None:
    """A Table storage string property holds at most 32 * 1024 characters, so a longer message goes to a blob."""
    frame = len(row_of(parked.event(subject="")).entity["Message"])
    await bench.park(subject="x" * (size - frame))
    [row] = await bench.rows()
    assert ("Message" in row, "MessageBlob" in row) == (in_row, not in_row)


any_text = st.text(st.characters(codec=None), max_size=60)


@given(
    st.fixed_dictionaries(
        {
            "hub": any_text,
            "source": any_text,
            "message_id": any_text,
            "description": any_text,
            "subject": any_text,
            "properties": st.dictionaries(any_text, any_text, max_size=2),
            "body": st.sampled_from([b"", b"{}", b"x" * 70_000]),
        }
    )
)
@settings(max_examples=30)
async def test_any_event_can_be_parked(storage: str, changes: dict[str, Any]) -> None:
    """An event that could not be saved for an operator would block its Event Hubs partition forever."""
    async with opened(storage) as bench:
        await bench.park(**changes)
        [row] = await bench.rows()
        assert json.loads(row["Message"])["messageId"] == changes["message_id"]
        body = await bench.blob(row["BodyBlob"]) if "BodyBlob" in row else row["Body"]
        assert body == changes["body"]


async def test_a_missing_table_and_container_are_created_on_first_write(bench: ParkingBench) -> None:
    """Concurrent writers may all try to create the table and blob container. Both are recreated after a deletion."""
    for _ in range(2):
        with suppress(ResourceNotFoundError):
            await bench.clients.table.delete_table()
        with suppress(ResourceNotFoundError):
            await bench.clients.container.delete_container()
        await asyncio.gather(*(bench.park(sequence_number=n, body=b"x" * 70_000) for n in range(6)))
        assert len(await bench.rows()) == 6
        assert len(await bench.blobs()) == 6


async def test_storage_that_is_down_is_transient(storage: str) -> None:
    """The failure must be raised so that the trigger retries the batch."""
    nowhere = with_endpoint(with_endpoint(storage, "TableEndpoint", UNREACHABLE), "BlobEndpoint", UNREACHABLE)
    async with opened(nowhere) as bench:
        for body in (b"{}", b"x" * 70_000):
            with pytest.raises(TransientFailure, match="no response"):
                await bench.park(body=body)


async def test_a_row_is_written_after_its_blob(storage: str) -> None:
    """If Blob storage is down, no row is written, because it would refer to a missing blob."""
    async with opened(with_endpoint(storage, "BlobEndpoint", UNREACHABLE)) as bench:
        with pytest.raises(TransientFailure, match="blob"):
            await bench.park(body=b"x" * 70_000)
        assert await bench.rows() == []


async def test_a_retry_writes_the_row_after_only_the_blob_was_written(storage: str, bench: ParkingBench) -> None:
    async with opened(with_endpoint(storage, "TableEndpoint", UNREACHABLE)) as broken:
        with pytest.raises(TransientFailure, match="row"):
            await broken.park(consumer=bench.consumer, body=b"x" * 70_000)
    assert len(await bench.blobs()) == 1
    assert await bench.rows() == []
    await bench.park(body=b"x" * 70_000)
    [row] = await bench.rows()
    assert await bench.blobs() == [row["BodyBlob"]]


@asynccontextmanager
async def fake_table_service(status: int = 500, *, silent: bool = False) -> AsyncIterator[str]:
    """Serve a Table endpoint that returns `status`, or never responds if `silent`.

    If `status` is 409, reads return 404 instead, as they do while a table is being deleted.
    """
    ended = asyncio.Event()

    async def answer(request: web.Request) -> web.Response:
        if silent:
            await ended.wait()
        code = {"odata.error": {"code": "Made", "message": {"lang": "en", "value": "made up"}}}
        return web.json_response(code, status=404 if request.method == "GET" and status == 409 else status)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", answer)
    runner = web.AppRunner(app, shutdown_timeout=0)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        port = runner.addresses[0][1]
        name = f"AccountName=devstoreaccount1;AccountKey={ACCOUNT_KEY}"
        yield f"{name};TableEndpoint=http://127.0.0.1:{port}/devstoreaccount1;BlobEndpoint={UNREACHABLE};"
    finally:
        ended.set()
        await runner.cleanup()


@pytest.mark.parametrize("status", [401, 403, 404, 408, 429, 500, 503])
async def test_throttling_outages_and_denied_access_are_transient(status: int) -> None:
    async with fake_table_service(status) as service, opened(service) as bench:
        with pytest.raises(TransientFailure, match=str(status)):
            await bench.park()


async def test_a_conflict_without_a_row_is_transient() -> None:
    """A table that is being deleted also returns 409. Treating that as "already saved" would lose the event."""
    async with fake_table_service(409) as service, opened(service) as bench:
        with pytest.raises(TransientFailure):
            await bench.park()


@pytest.mark.parametrize("status", [400, 413])
async def test_an_invalid_request_error_propagates_unchanged(status: int) -> None:
    """An invalid request indicates a bug in the library, so it is not treated as a transient failure."""
    async with fake_table_service(status) as service, opened(service) as bench:
        with pytest.raises(HttpResponseError):
            await bench.park()


async def test_a_write_without_a_response_times_out() -> None:
    async with fake_table_service(silent=True) as service, opened(service, seconds=0.2) as bench:
        with pytest.raises(TransientFailure, match="TimeoutError"):
            await bench.park()


@pytest.mark.parametrize("failure", [TransientFailure("AzureWebJobsStorage is missing"), UnicodeError("hunter2")])
async def test_a_failure_to_connect_is_transient_and_the_next_event_reconnects(
    storage: str, bench: ParkingBench, failure: Exception
) -> None:
    answers: list[Any] = [failure, connect(KeyedAccount(storage))]

    def try_to_connect() -> Clients:
        answer = answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    lot = TableParkingLot(try_to_connect)
    with pytest.raises(TransientFailure, match=r"missing|UnicodeError") as raised:
        await lot.park(parked.event(consumer=bench.consumer))
    assert "hunter2" not in str(raised.value)
    await lot.park(parked.event(consumer=bench.consumer))
    assert len(await bench.rows()) == 1
    await lot.close()


async def test_the_first_event_imports_the_sdks_outside_the_event_loop(bench: ParkingBench, monkeypatch) -> None:
    threads = []
    monkeypatch.setattr("shared.parking.table.import_sdks", lambda: threads.append(threading.current_thread()))
    await bench.park()
    await bench.park()
    assert [each is threading.current_thread() for each in threads] == [False]


async def test_a_shared_access_signature_works_and_stays_out_of_the_sdks(storage: str, caplog) -> None:
    expiry = datetime.now(UTC) + timedelta(hours=1)
    token = generate_account_sas("devstoreaccount1", ACCOUNT_KEY, "sco", "rwdlacu", expiry, services="bt")
    endpoints = re.findall(r"(?:Blob|Table)Endpoint=[^;]+", storage)
    caplog.set_level(logging.DEBUG, "azure.core")
    async with opened(";".join([*endpoints, f"SharedAccessSignature={token}"])) as bench:
        assert await bench.park(body=b"x" * 70_000)
        [row] = await bench.rows()
        assert await bench.blob(row["BodyBlob"]) == b"x" * 70_000
        async with bench.clients.other_table("ParkedEvents") as other:
            await other.submit_transaction([("delete", row)])
        assert await bench.rows() == []
        known = [caplog.text, bench.clients, bench.clients.container.url, bench.clients.table.credential.signature]
    assert token.partition("sig=")[2][:20] not in str(known)


@pytest.mark.parametrize("size", [1, 70_000], ids=["table", "blob"])
async def test_no_error_quotes_a_shared_access_signature(size: int) -> None:
    """aiohttp's error for a response that is not HTTP has the whole URL."""

    async def garble(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(b"not HTTP\r\n\r\n")
        await reader.read()
        writer.close()

    async with await asyncio.start_server(garble, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/account"
        async with opened(f"BlobEndpoint={url};TableEndpoint={url};SharedAccessSignature=sv=1&sig=hunter2") as bench:
            with pytest.raises(TransientFailure) as raised:
                await bench.park(body=b"x" * size)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))
    assert "hunter2" not in first_line(OSError(f"No connection to {url}?sig=hunter2&sv=1"))


async def test_headers_query_and_system_properties_are_read_back(bench: ParkingBench) -> None:
    parts = {"headers": {"x-id": "1"}, "query": {"a": ("1", "2")}, "system_properties": {"device": "d", "b": b"\xff"}}
    await bench.park(**parts)
    rows = ParkedRows(bench.clients)
    (opened,) = [await rows.opened(each) async for each in rows.all() if each.consumer == bench.consumer]
    assert opened == parked.event(attempt=2, **parts).delivery


@pytest.mark.parametrize("properties", [{}, {"large": "x" * 40_000}], ids=["in the row", "in a blob"])
async def test_equal_events_of_a_recreated_hub_each_get_a_row(bench: ParkingBench, properties: dict[str, str]) -> None:
    times = [datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2)]
    was_new = [await bench.park(enqueued_at=at, position_enqueued_at=at, properties=properties) for at in times * 2]
    assert was_new == [True, True, False, False]
    rows = ParkedRows(bench.clients)
    events = [await rows.opened(kept) async for kept in rows.all() if kept.consumer == bench.consumer]
    assert {(each.enqueued_at, each.position_enqueued_at) for each in events} == {(at, at) for at in times}


async def test_a_keyless_event_in_a_row_of_version_2_gets_its_time(bench: ParkingBench) -> None:
    at = datetime(2026, 1, 1, tzinfo=UTC)
    await bench.park(source="stock-movements/2", message_id="41", enqueued_at=at)
    [row] = await bench.rows()
    message = {name: value for name, value in json.loads(row["Message"]).items() if name != "positionEnqueuedAt"}
    await bench.clients.table.update_entity(row | {"Version": 2, "Message": json.dumps(message)})
    rows = ParkedRows(bench.clients)
    [event] = [await rows.opened(kept) async for kept in rows.all() if kept.consumer == bench.consumer]
    assert event.position_enqueued_at == at
