"""Tests the daily purge of settled parked events and operators' originals, and what commands show afterwards."""

import base64
import random
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from itertools import count

import pytest
from azure.core.exceptions import ServiceResponseError
from azure.data.tables import TableClient
from azure.data.tables.aio import TableClient as AsyncTableClient
from azure.storage.blob import ContainerClient

from shared.app import IdempotentApp, Runtime
from shared.app.wiring.purging import purge_copies
from shared.idempotency import TransientFailure
from shared.operations.audit import originals
from shared.parking.reading import ParkedRows, name_of
from shared.parking.retention import RETENTION_DAYS
from shared.parking.storage_account import API_VERSION, CONTAINER, ORIGINALS_TABLE, TABLE
from tests.support.hotel import booking
from tests.support.terminal import WHY, Terminal

MAIL = "erase.me@example.org"
SMALL = booking("r1", mail=MAIL)
LARGE = booking("r2", mail=MAIL, note=base64.b64encode(random.Random(1).randbytes(70_000)).decode())  # noqa: S311
"""This needs a blob, and its original needs two rows."""


def app_with(consumer, **options):
    app = IdempotentApp(database="hotel")
    rooms = app.container("rooms", partition_key="/room")

    @app.on_webhook(consumer, function_name=consumer, container=rooms, partition="room", **options)
    async def handle(message: dict, work) -> None: ...

    return app


bank = app_with("moves", retention=timedelta(days=200), entity_id="room")
"""Another app on the hotel's storage account. The hotel keeps its copies for 28 days."""
archive = app_with("files", retention=timedelta(days=1000))


@pytest.fixture
def blobs(azurite):
    with ContainerClient.from_connection_string(azurite, CONTAINER, api_version=API_VERSION) as container:
        if container.exists():
            container.delete_container()
        yield container


def rows_of(azurite, name):
    with TableClient.from_connection_string(azurite, name) as table:
        return list(table.list_entities())


async def purge(hotel, days_later=500):
    await purge_copies(hotel.services.runtime, datetime.now(UTC) + timedelta(days=days_later))


async def purge_as(app, hotel, days_later):
    async with aclosing(Runtime(app, hotel.cli.settings)) as runtime:
        await purge_copies(runtime, datetime.now(UTC) + timedelta(days=days_later))


async def discarded(hotel, body, id, consumer="portal", cli=None):
    name = await hotel.park(body, id, consumer)
    await (cli or hotel.cli).json("parked", "discard", name, *WHY)
    return name


@pytest.fixture
def banks_cli(hotel, tmp_path):
    return Terminal(tmp_path, hotel.cli.settings, f"{__name__}:bank")


def left(azurite):
    """Count the events and the originals that still have their content."""
    events = [row for row in rows_of(azurite, TABLE) if "PurgedAt" not in row]
    saved = {row["PartitionKey"] for row in rows_of(azurite, ORIGINALS_TABLE) if row["Data"]}
    return len(events), len(saved)


def forget_retentions(azurite):
    """Leave the rows as version 0.15.0 stores them."""
    for name in (TABLE, ORIGINALS_TABLE):
        with TableClient.from_connection_string(azurite, name) as table:
            for row in list(table.list_entities()):
                row.pop(RETENTION_DAYS, None)
                table.update_entity(row, "replace")


async def names_and_times(hotel):
    rows = ParkedRows(hotel.services.storage).all()
    return [(name_of(row), row.state, row.parked_at, row.changed_at) async for row in rows]


async def test_only_settled_content_is_purged_and_only_after_the_retention(hotel, azurite, blobs):
    small = await discarded(hotel, SMALL, "small")
    large = await discarded(hotel, LARGE, "large")
    waiting = await hotel.park(LARGE, "waiting")
    listed = await names_and_times(hotel)

    await purge(hotel, days_later=27)
    assert MAIL in (await hotel.cli("parked", "show", large, "--body")).out

    await purge(hotel)
    assert MAIL in (await hotel.cli("parked", "show", waiting, "--body")).out
    assert len(list(blobs.list_blobs())) == 1
    assert MAIL not in str(rows_of(azurite, TABLE))
    assert [row["Data"] for row in rows_of(azurite, ORIGINALS_TABLE)] == [b""] * 3
    assert await names_and_times(hotel) == listed

    assert "purged" in await hotel.cli.json("parked", "show", small)
    assert "purged" in (await hotel.cli.json("parked", "show", small, "--body", code=2))["error"]
    assert "purged" in (await hotel.cli.json("audit", "show", large, code=2))["error"]
    assert (await hotel.cli("explain", "large")).code == 0


async def test_an_interrupted_purge_leaves_nothing_unreadable_and_the_next_one_finishes(
    hotel, azurite, blobs, monkeypatch
):
    name = await discarded(hotel, LARGE, "large")
    writes = count()

    def failing_every_other(write):
        async def wrapped(*arguments, **options):
            if next(writes) % 2 == 0:
                raise ServiceResponseError("The connection was dropped.")
            return await write(*arguments, **options)

        return wrapped

    for method in ("update_entity", "upsert_entity"):
        monkeypatch.setattr(AsyncTableClient, method, failing_every_other(getattr(AsyncTableClient, method)))

    for _ in range(3):
        with pytest.raises(TransientFailure):
            await purge(hotel)
        for command in (("parked", "show", name, "--body"), ("audit", "show", name)):
            ran = await hotel.cli(*command)
            assert ran.code == 0 or "purged" in ran.err

    await purge(hotel)
    assert [row["Data"] for row in rows_of(azurite, ORIGINALS_TABLE)] == [b""] * 2
    assert list(blobs.list_blobs()) == []


async def test_an_event_that_is_reopened_during_the_purge_keeps_its_body(hotel, azurite, blobs, monkeypatch):
    name = await discarded(hotel, LARGE, "large")
    update = AsyncTableClient.update_entity

    async def reopen_first(*arguments, **options):
        [row] = rows_of(azurite, TABLE)
        del row["State"]
        with TableClient.from_connection_string(azurite, TABLE) as table:
            table.update_entity(row, "replace")
        return await update(*arguments, **options)

    monkeypatch.setattr(AsyncTableClient, "update_entity", reopen_first)
    await purge(hotel)

    assert len(list(blobs.list_blobs())) == 1
    assert MAIL in (await hotel.cli("parked", "show", name, "--body")).out


async def test_a_blob_without_a_row_is_deleted_only_when_it_is_old(hotel, blobs):
    blobs.create_container()
    blobs.upload_blob("partition/row/body", LARGE)

    await purge(hotel, days_later=1)
    assert len(list(blobs.list_blobs())) == 1

    await purge(hotel)
    assert list(blobs.list_blobs()) == []


async def test_an_app_leaves_a_neighbours_copies_until_their_own_retention_ends(hotel, banks_cli, azurite, blobs):
    name = await discarded(hotel, LARGE, "large", "moves", banks_cli)

    await purge(hotel, days_later=199)
    assert left(azurite) == (1, 1)
    assert MAIL in (await banks_cli("parked", "show", name, "--body")).out

    await purge(hotel, days_later=201)
    assert left(azurite) == (0, 0)
    assert list(blobs.list_blobs()) == []


async def test_a_copy_keeps_the_retention_that_its_app_had_when_it_was_settled(hotel, azurite, blobs):
    await discarded(hotel, LARGE, "large")

    await purge_as(app_with("portal", retention=timedelta(days=200)), hotel, days_later=29)

    assert left(azurite) == (0, 0)
    assert list(blobs.list_blobs()) == []


async def test_an_event_that_is_resubmitted_with_an_edit_stores_the_retention(hotel, azurite, tmp_path):
    name = await hotel.park(booking("r1", fault="Refused"), "small")
    (edited := tmp_path / "edited.json").write_bytes(SMALL)
    await hotel.cli.json("parked", "resubmit", name, "--body", str(edited), *WHY)

    await purge_as(bank, hotel, days_later=27)
    assert left(azurite) == (1, 1)

    await purge_as(bank, hotel, days_later=29)
    assert left(azurite) == (0, 0)


@pytest.mark.parametrize(
    ("name", "original"),
    [
        ("outbox-message", {"document": {"mail": MAIL}}),
        ("session:0123456789ab", {"document": {"mail": MAIL}}),
        ("retired:7", {"consumer": "retired", "body": SMALL}),
        ("mails-poison:1b9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed", {"consumer": "mails-poison", "body": SMALL}),
    ],
    ids=["a document", "a document named like an event", "a dead letter without a consumer", "a poison message"],
)
async def test_any_other_original_has_the_retention_of_the_app_that_saved_it(hotel, azurite, name, original):
    await originals.save(hotel.services, "key", {name: original})

    await purge_as(bank, hotel, days_later=29)

    assert [row["Data"] for row in rows_of(azurite, ORIGINALS_TABLE)] == [b""]


async def test_a_neighbours_command_does_not_give_an_event_its_shorter_retention(hotel, azurite):
    await discarded(hotel, SMALL, "small", "moves")

    await purge(hotel, days_later=201)
    await purge_as(bank, hotel, days_later=199)
    assert left(azurite) == (1, 1)

    await purge_as(bank, hotel, days_later=201)
    assert left(azurite) == (0, 0)


async def test_an_older_copy_is_purged_only_by_the_app_that_has_its_consumer(hotel, banks_cli, azurite):
    await discarded(hotel, SMALL, "hotels")
    banks = await discarded(hotel, SMALL, "banks", "moves", banks_cli)
    forget_retentions(azurite)

    await purge(hotel, days_later=27)
    assert left(azurite) == (2, 2)

    await purge(hotel, days_later=399)
    assert left(azurite) == (1, 1)
    assert MAIL in (await banks_cli("parked", "show", banks, "--body")).out

    await purge_as(bank, hotel, days_later=201)
    assert left(azurite) == (0, 0)


async def test_an_older_copy_without_a_known_consumer_is_purged_after_400_days_or_a_longer_retention(hotel, azurite):
    await discarded(hotel, SMALL, "small", "removed")
    await originals.save(hotel.services, "key", {"outbox-message": {"document": {"mail": MAIL}}})
    forget_retentions(azurite)

    await purge(hotel, days_later=399)
    await purge_as(archive, hotel, days_later=999)
    assert left(azurite) == (1, 2)

    await purge(hotel, days_later=401)
    assert left(azurite) == (0, 0)
