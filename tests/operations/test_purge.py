"""Tests the daily purge of settled parked events and operators' originals, and what commands show afterwards."""

import base64
import random
from contextlib import aclosing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from unittest.mock import AsyncMock

import pytest
from azure.core.exceptions import HttpResponseError, ServiceResponseError
from azure.data.tables import TableClient
from azure.data.tables.aio import TableClient as AsyncTableClient
from azure.storage.blob import ContainerClient

from shared.app import IdempotentApp, Runtime
from shared.app.wiring.purging import purge_copies
from shared.idempotency import Occurrence, State, TransientFailure
from shared.idempotency.diagnostics.description import Description
from shared.operations.audit import originals
from shared.operations.audit.trail import Audit, Failure, Subject, find_actions
from shared.operations.stuck_work import outbox
from shared.parking.reading import ParkedRows, name_of
from shared.parking.retention import RETENTION_DAYS
from shared.parking.storage_account import ACTIONS_TABLE, API_VERSION, CONTAINER, ORIGINALS_TABLE, TABLE
from tests.support.hotel import booking
from tests.support.hotel_states import given_up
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


def names_in(blobs):
    return list(blobs.list_blob_names(response_format="xml"))


def rows_of(azurite, name):
    with TableClient.from_connection_string(azurite, name) as table:
        return list(table.list_entities())


async def purge(hotel, days_later=500):
    await purge_copies(hotel.services.runtime, datetime.now(UTC) + timedelta(days=days_later))


async def purge_as(app, hotel, days_later):
    async with aclosing(Runtime(app, hotel.cli.settings)) as runtime:
        await purge_copies(runtime, datetime.now(UTC) + timedelta(days=days_later))


async def discarded(hotel, body, id, consumer="portal", cli=None):
    description = Description(f"Nobody has the address {MAIL}.", summary=f"Unknown address {MAIL}.")
    name = await hotel.park(body, id, consumer, description)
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
    for name in (TABLE, ORIGINALS_TABLE, ACTIONS_TABLE):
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
    assert len(names_in(blobs)) == 1
    assert MAIL not in str(rows_of(azurite, TABLE))
    assert [row["Data"] for row in rows_of(azurite, ORIGINALS_TABLE)] == [b""] * 3
    assert await names_and_times(hotel) == listed

    assert "purged" in await hotel.cli.json("parked", "show", small)
    assert "purged" in (await hotel.cli.json("parked", "show", small, "--body", code=2))["error"]
    assert "purged" in (await hotel.cli.json("audit", "show", large, code=2))["error"]
    assert (await hotel.cli("explain", "large")).code == 0


@pytest.mark.usefixtures("blobs")
async def test_neither_a_timer_nor_a_latest_state_keeps_copies_longer(hotel, azurite):
    app = app_with("moves")
    rooms = app.container("rooms", partition_key="/room")

    @app.on_timer("0 0 2 * * *", name="nightly", container=rooms, retention=timedelta(days=1000))
    async def nightly(occurrence: Occurrence, work) -> None: ...

    @app.on_event_hub("states", container=rooms, partition="room", latest_state=True)
    def keep(message: dict) -> State: ...

    await discarded(hotel, SMALL, "small", "moves")
    forget_retentions(azurite)
    await purge_as(app, hotel, days_later=29)

    assert left(azurite)[0] == 0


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

    for _ in range(4):
        with pytest.raises(TransientFailure):
            await purge(hotel)
        for command in (("parked", "show", name, "--body"), ("audit", "show", name)):
            ran = await hotel.cli(*command)
            assert ran.code == 0 or "purged" in ran.err

    await purge(hotel)
    assert [row["Data"] for row in rows_of(azurite, ORIGINALS_TABLE)] == [b""] * 2
    assert MAIL not in str(rows_of(azurite, ACTIONS_TABLE))
    assert names_in(blobs) == []


async def test_an_event_that_is_reopened_during_the_purge_keeps_its_body(hotel, azurite, blobs, monkeypatch):
    name = await discarded(hotel, LARGE, "large")
    update = AsyncTableClient.update_entity

    async def reopen_first(*arguments, **options):
        [row] = rows_of(azurite, TABLE)
        del row["State"]
        with TableClient.from_connection_string(azurite, TABLE) as table:
            table.update_entity(row, "replace")
        monkeypatch.setattr(AsyncTableClient, "update_entity", update)
        return await update(*arguments, **options)

    monkeypatch.setattr(AsyncTableClient, "update_entity", reopen_first)
    await purge(hotel)

    assert len(names_in(blobs)) == 1
    assert MAIL in (await hotel.cli("parked", "show", name, "--body")).out


async def test_a_blob_without_a_row_is_deleted_only_when_it_is_old(hotel, blobs):
    blobs.create_container()
    blobs.upload_blob("partition/row/body", LARGE)

    await purge(hotel, days_later=1)
    assert len(names_in(blobs)) == 1

    await purge(hotel)
    assert names_in(blobs) == []


@pytest.mark.parametrize("name", ["notes.txt", "backups/notes.txt", "backups/2027/01/notes.txt"])
async def test_a_blob_that_the_library_has_not_written_stays(hotel, blobs, name):
    blobs.create_container()
    blobs.upload_blob(name, b"An operator's notes")

    await purge(hotel)

    assert names_in(blobs) == [name]


async def test_a_waiting_event_keeps_exactly_the_blobs_that_its_row_names(hotel, blobs):
    await hotel.park(LARGE, "waiting", properties={"note": "x" * 40_000})
    body, message = names_in(blobs)
    blobs.upload_blob(message.replace(".json", "-1767225600.json"), b"{}")  # As an event of an earlier hub leaves it.

    await purge(hotel)

    assert names_in(blobs) == [body, message]


async def test_a_blob_stays_if_its_row_cannot_be_read(hotel, blobs, monkeypatch):
    await hotel.park(LARGE, "waiting")
    monkeypatch.setattr(AsyncTableClient, "get_entity", AsyncMock(side_effect=HttpResponseError("Access is denied.")))

    with pytest.raises(TransientFailure):
        await purge(hotel)

    assert len(names_in(blobs)) == 1


async def test_an_app_leaves_a_neighbours_copies_until_their_own_retention_ends(hotel, banks_cli, azurite, blobs):
    name = await discarded(hotel, LARGE, "large", "moves", banks_cli)

    await purge(hotel, days_later=199)
    assert left(azurite) == (1, 1)
    assert MAIL in (await banks_cli("parked", "show", name, "--body")).out

    await purge(hotel, days_later=201)
    assert left(azurite) == (0, 0)
    assert names_in(blobs) == []


async def test_a_copy_keeps_the_retention_that_its_app_had_when_it_was_settled(hotel, azurite, blobs):
    await discarded(hotel, LARGE, "large")

    await purge_as(app_with("portal", retention=timedelta(days=200)), hotel, days_later=29)

    assert left(azurite) == (0, 0)
    assert names_in(blobs) == []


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


async def causes(hotel):
    return {action.message_id: action.failure.cause for action in await find_actions(hotel.services) if action.failure}


async def with_cause(hotel):
    return {id for id, cause in (await causes(hotel)).items() if cause}


async def test_only_the_cause_of_each_failure_in_the_audit_trail_is_purged(hotel):
    failure = Failure("dead-lettered", "bookings", f"Refused: {MAIL}", datetime(2026, 1, 5, tzinfo=UTC))
    subjects = [Subject("q:1", "a", failure=failure), Subject("q:2", "b"), Subject("q:3", "c", failure=failure)]
    async with Audit(hotel.services, "ann", "An outage.").recording("Resubmitted", subjects) as outcomes:
        outcomes.failed.add("q:3")
    async with Audit(hotel.services, "ann", "A test.").recording("Sent", [Subject("bookings", "d")]):
        pass
    recorded = await find_actions(hotel.services)

    await purge_as(bank, hotel, days_later=27)
    assert await find_actions(hotel.services) == recorded

    await purge_as(bank, hotel, days_later=29)
    purged = replace(failure, cause="")
    assert await find_actions(hotel.services) == [replace(each, failure=each.failure and purged) for each in recorded]
    assert "the cause has been purged" in (await hotel.cli("explain", "a")).out


async def test_no_table_has_the_description_of_a_purged_event_and_a_second_purge_writes_nothing(hotel, azurite):
    def etags():
        return [row.metadata["etag"] for name in (TABLE, ACTIONS_TABLE) for row in rows_of(azurite, name)]

    await discarded(hotel, SMALL, "small")
    await hotel.park(SMALL, "waiting", description="It still needs an operator.")
    assert await with_cause(hotel) == {"small"}

    await purge(hotel)
    written = etags()
    await purge(hotel, days_later=501)

    assert MAIL not in str(rows_of(azurite, ACTIONS_TABLE))
    assert {row["MessageId"]: row["Description"] for row in rows_of(azurite, TABLE)} == {
        "small": "",
        "waiting": "It still needs an operator.",
    }
    assert etags() == written


async def test_a_neighbours_cause_stays_until_its_own_retention_ends(hotel, banks_cli):
    await discarded(hotel, SMALL, "by the bank", "moves", banks_cli)
    await discarded(hotel, SMALL, "by the hotel", "moves")

    await purge(hotel, days_later=199)
    assert await with_cause(hotel) == {"by the bank", "by the hotel"}

    await purge(hotel, days_later=201)
    assert await with_cause(hotel) == {"by the hotel"}

    await purge_as(bank, hotel, days_later=201)
    assert await with_cause(hotel) == set()


async def test_the_cause_of_an_outbox_message_has_the_retention_of_the_app_that_recorded_it(hotel, monkeypatch):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))
    await given_up(hotel)
    assert len(await with_cause(hotel)) == 1

    await purge_as(bank, hotel, days_later=29)

    assert await with_cause(hotel) == set()


async def test_an_older_cause_is_purged_by_the_app_that_has_its_consumer_or_after_400_days(hotel, azurite):
    await discarded(hotel, SMALL, "own")
    await discarded(hotel, SMALL, "another app's", "moves")
    refusal = Failure("refused", "portal", "The queue is named like a consumer.", datetime.now(UTC))
    async with Audit(hotel.services, "ann", "A test.").recording("discard", [Subject("x", "outbox", failure=refusal)]):
        pass
    forget_retentions(azurite)

    await purge(hotel, days_later=399)
    assert await with_cause(hotel) == {"another app's", "outbox"}

    await purge(hotel, days_later=401)
    assert await with_cause(hotel) == set()
