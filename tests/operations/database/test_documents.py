"""The `documents` command shows what a handler sees, and writes what a handler would, to local services only."""

import io
import json
import shlex
import socket
from contextlib import nullcontext
from dataclasses import replace

import pytest

from shared.idempotency import Create, Duplicate, Processed
from shared.operations import platforms
from shared.operations.database import documents, seeding
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import Gaps, InvalidRequest
from shared.operations.shown import version_of
from tests.support.terminal import Terminal, run

APP = "tests.operations.documents_app:app"
ORDER = b'{"customer": "c1"}'
VALID = {"id": "first", "customer": "c1"}
both_stores = pytest.mark.parametrize("container", ["customers", "accounts"])


async def put(cli, container, content, *options):
    file = cli.file.with_name("documents.json")
    file.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())
    return await cli("documents", "put", container, file, *options)


async def listed(hotel, *arguments):
    return [each["document"] for each in (await hotel.cli.json("documents", "list", *arguments))["documents"]]


async def create_entity(hotel, container):
    """Deliver the creating message as a new worker would, which has no markers in its cache."""
    services = Services.of(hotel.services.app, hotel.services.target)
    try:
        return await replace(hotel, services=services).deliver(ORDER, "m", f"create-{container}")
    finally:
        await services.close()


@both_stores
async def test_one_command_shows_that_a_total_was_counted_once(hotel, container):
    for _ in range(2):
        await hotel.deliver(ORDER, "m", container)
    ran = await hotel.cli("documents", "list", container)
    assert ran.out.splitlines() == ["partition  id     fields", 'c1         total  {"cents": 500}']
    got = await hotel.cli("documents", "get", container, "c1", "total")
    assert got.json == {"id": "total", "cents": 500, "customer": "c1"}


async def test_every_kind_of_partition_key_is_written_listed_and_read(hotel):
    hierarchical = {"chain": 'Ré "1": a/b', "shop": {"number": 7}}, {"chain": "b", "shop": {"number": 7}}
    cases = {
        "nested": ("it's", {"shop": {"code": "it's", "open": True}}, {"shop": {"code": "other"}}),
        "numeric": ("0", {"number": 0}, {"number": -7}),
        "hierarchical": ('["Ré \\"1\\": a/b", 7]', *hierarchical),
        "shops": ('["Ré \\"1\\": a/b", 7]', *hierarchical),
        "entities": ("é", {}, {"id": "other"}),
    }
    for container, (partition, fields, elsewhere) in cases.items():
        document, other = {"id": "é"} | fields, {"id": "é"} | elsewhere
        assert (await put(hotel.cli, container, [document, other])).code == 0
        assert await listed(hotel, container, partition) == [document]
        assert (await hotel.cli("documents", "get", container, partition, "é")).json == document
        assert len(await listed(hotel, container)) == 2


@both_stores
async def test_a_list_says_when_it_is_cut(hotel, container):
    await put(hotel.cli, container, [VALID | {"id": id} for id in "abc"])
    cut, whole = [await hotel.cli.json("documents", "list", container, "--limit", limit) for limit in (2, 3)]
    assert (cut["count"], cut["complete"], "more documents" in cut["notes"][0]) == (2, False, True)
    assert (whole["count"], whole["complete"], whole["notes"]) == (3, True, [])


async def test_a_list_has_a_time_limit(hotel, monkeypatch):
    monkeypatch.setattr(documents, "_SEARCH_SECONDS", 0)
    gaps = Gaps()
    await documents.list_documents(hotel.services, "accounts", None, 50, gaps)
    assert "may be more documents" in gaps.notes[0]


async def test_mistakes_in_arguments_name_the_remedy(hotel):
    for arguments, code, expected in [
        (("list", "customer"), 2, "Use one of: customers, nested,"),
        (("list", "numeric", "seven"), 2, "needs a number"),
        (("list", "hierarchical", "acme"), 2, 'such as ["chain", 1]'),
        (("list", "customers", "\udcff"), 2, "valid Unicode"),
        (("get", "customers", "c1", "a/b"), 2, "contains one of"),
        (("get", "customers", "c1", "marker-1"), 2, "belongs to the library"),
        (("get", "customers", "c1", "total"), 1, "documents list customers c1"),
    ]:
        ran = await hotel.cli("documents", *arguments)
        assert (ran.code, ran.out, expected in ran.err) == (code, "", True), ran


@both_stores
async def test_an_entity_keeps_its_marker_when_it_is_replaced_or_put_over_its_tombstone(hotel, container):
    entity = {"id": "c1", "customer": "c1", "cents": 7}

    assert isinstance(await create_entity(hotel, container), Processed)
    assert "0 created, 1 replaced" in (await put(hotel.cli, container, entity)).out
    assert isinstance(await create_entity(hotel, container), Duplicate)
    assert "ttl must be at least" in (await put(hotel.cli, container, entity | {"ttl": 5})).err
    assert await listed(hotel, container) == [entity]

    await hotel.deliver(ORDER, "n", f"remove-{container}")
    assert await listed(hotel, container) == (await hotel.cli.json("explain", "c1"))["documents"] == []
    assert (await hotel.cli("documents", "get", container, "c1", "c1")).code == 1
    assert "its ttl is less than" in (await put(hotel.cli, container, entity | {"ttl": 5})).err
    assert "1 created, 0 replaced" in (await put(hotel.cli, container, entity)).out
    assert isinstance(await create_entity(hotel, container), Duplicate)
    assert await listed(hotel, container) == [entity]


async def test_an_entity_that_a_handler_creates_during_a_put_keeps_its_marker(hotel, monkeypatch):
    commit = seeding._commit

    async def after_the_handler(*arguments):
        await create_entity(hotel, "customers")
        return await commit(*arguments)

    monkeypatch.setattr(seeding, "_commit", after_the_handler)
    await seeding.put_documents(hotel.services, "customers", b'{"id": "c1", "customer": "c1"}')
    assert isinstance(await create_entity(hotel, "customers"), Duplicate)
    assert await listed(hotel, "customers") == [{"id": "c1", "customer": "c1"}]


async def test_one_invalid_document_stops_all(hotel):
    await hotel.services.runtime.stores["accounts"].commit(
        "c1", [Create("line-1", {"id": "line-1", "type": "line", "consumer": "stays"})]
    )
    other = VALID | {"id": "second"}
    for invalid, cause in [
        (7, "must be a JSON object"),
        ({"customer": "c1"}, "id is missing"),
        ({"id": "second"}, 'a non-empty string in "customer"'),
        (other | {"customer": 7}, 'a non-empty string in "customer"'),
        (other | {"id": "marker-1"}, "belong to the library"),
        (other | {"marker": {}}, "'marker' of a document belongs to the library"),
        (other | {"_etag": "1"}, "fields that the store reserves"),
        (other | {"id": "version-1", "type": "version", "consumer": "a"}, "a version or a session"),
        (other | {"id": "line-1"}, "a version or a session"),
        (other | {"cents": 2**60}, "exceeds 2^53"),
        (other | {"ttl": "60"}, "time to live"),
        (other | {"text": "\ud800"}, "not valid Unicode"),
        (other | {"text": "x" * 500_000}, "the limit is"),
        (VALID, "same partition"),
    ]:
        with pytest.raises(InvalidRequest, match="Nothing was written, because document 2 of 2") as refusal:
            await seeding.put_documents(hotel.services, "accounts", json.dumps([VALID, invalid]).encode())
        assert cause in str(refusal.value)
    for content, cause in [
        (b"", "has 0 documents"),
        (b'{"id": "a"}\n{"id": "b"}', "line 2, column 1"),
        (json.dumps([VALID] * 1001).encode(), "up to 1,000"),
        (b" " * (seeding.MAX_BYTES + 1), "larger than 4 MiB"),
    ]:
        with pytest.raises(InvalidRequest, match=cause):
            await seeding.put_documents(hotel.services, "accounts", content)
    assert await listed(hotel, "accounts") == []


@pytest.mark.parametrize(
    ("was_shown", "now", "id", "refusal"),
    [
        (False, None, "first", None),
        (False, VALID, "first", "already exists"),
        (True, VALID, "first", None),
        (True, VALID | {"cents": 1}, "first", "has changed since"),
        (True, VALID, "second", "cannot be changed"),
    ],
)
async def test_the_editor_replaces_only_what_it_has_shown(hotel, was_shown, now, id, refusal):
    if now:
        await put(hotel.cli, "customers", now)
    shown = {version_of("c1", "first"): version_of(VALID)} if was_shown else {}
    edited = VALID | {"id": id, "cents": 7}

    with pytest.raises(InvalidRequest, match=refusal) if refusal else nullcontext():
        await seeding.put_documents(hotel.services, "customers", json.dumps(edited).encode(), shown=shown)

    assert await listed(hotel, "customers") == [now if refusal else edited]


async def test_an_invalid_file_is_named(hotel, tmp_path):
    (tmp_path / "guests.json").write_text('[{"id": "a"}\n{"id": "b"}]')
    ran = await hotel.cli("documents", "put", "accounts", str(tmp_path / "guests.json"))
    assert ran.code == 2
    assert "guests.json: Invalid JSON at line 2" in ran.err


async def test_names_from_a_list_that_was_saved_on_windows_are_found(hotel):
    await put(hotel.cli, "customers", VALID)
    ran = await hotel.cli("documents", "get", "customers", "\ufeffc1\r", "\r", "first\r", "\r")
    assert (ran.code, json.loads(ran.out)["id"]) == (0, "first")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
async def test_the_output_of_get_is_safe_for_a_terminal_and_can_be_put_again(hotel, monkeypatch, encoding):
    document = VALID | {"text": "é\x1b[2J\x9b\xa0\u202e\U000e0001\n", "ttl": 600}
    await put(hotel.cli, "customers", document)
    text = (await hotel.cli("documents", "get", "customers", "c1", "first")).out
    assert text.replace("\n", "").isprintable()
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode(encoding))))
    assert (await hotel.cli("documents", "put", "accounts")).code == 0
    assert await listed(hotel, "accounts") == [document]


@pytest.mark.parametrize("source", ["--settings", "--from-env"])
@pytest.mark.parametrize(
    "settings",
    [
        {"CosmosConnection": "AccountEndpoint=https://shop.invalid/;AccountKey=a2V5;"},
        {"CosmosConnection__accountEndpoint": "https://localhost.invalid/"},
        {"AzureWebJobsStorage__blobServiceUri": "http://127.0.0.1/", "Data__tableServiceUri": "https://shop.invalid"},
        {"Data": "AccountEndpoint=https://[2001:db8::1]/;AccountKey=a2V5;"},
    ],
)
async def test_put_refuses_a_deployed_target_without_a_request(tmp_path, monkeypatch, source, settings):
    requests = []

    def refuse(*arguments, **_):
        requests.append(arguments)
        raise OSError("This test has no network.")

    monkeypatch.setattr(socket, "getaddrinfo", refuse)
    monkeypatch.setattr(socket.socket, "connect", refuse)
    monkeypatch.setattr("shared.app.wiring.clients.AzureClients.settings", refuse)
    settings = {"ServiceBusConnection": "Endpoint=sb://localhost/;SharedAccessKeyName=a;SharedAccessKey=b"} | settings
    if source == "--settings":
        ran = await put(Terminal(tmp_path, settings, APP), "customers", VALID)
    else:
        for name, value in settings.items():
            monkeypatch.setenv(name, value)
        (file := tmp_path / "document.json").write_text(json.dumps(VALID))
        ran = await run("--app", APP, "--from-env", "documents", "put", "customers", file)
    assert (ran.code, "only to services on this machine" in ran.err, requests) == (2, True, [])


async def test_a_deployed_list_shows_fields_only_on_request(hotel, monkeypatch):
    await hotel.deliver(ORDER, "m", "customers")
    monkeypatch.setattr(Target, "is_deployed", True)
    for options in ((), ("--json",)):
        hidden, shown = [await hotel.cli("documents", "list", "customers", *options, *o) for o in ((), ["--body"])]
        assert ("total" in hidden.out, "cents" in hidden.out, "cents" in shown.out) == (True, False, True)


async def test_explain_suggests_a_command_that_lists_the_documents(hotel):
    await hotel.deliver(b'{"customer": "-c 1"}', "m", "customers")
    [step] = (await hotel.cli.json("explain", "m"))["next_steps"]
    words = shlex.split(step["command"])
    assert '{"cents": 500}' in (await run(*words[words.index("--app") :])).out


async def test_a_container_whose_name_is_a_setting_has_both_names(hotel):
    settings = hotel.cli.settings | {"Customers": "customers", "Accounts": "accounts"}
    cli = Terminal(hotel.cli.file.parent, settings, "tests.operations.documents_app:named")
    for declared, name in (("%Customers%", "customers"), ("%Accounts%", "accounts")):
        assert (await put(cli, declared, VALID)).code == 0
        assert (await cli("documents", "get", name, "c1", "first")).json == VALID
        assert (await cli.json("documents", "list", name))["count"] == 1
    assert "Use one of: %Customers%, %Accounts%." in (await cli("documents", "list", "OnceKeys")).err


async def test_a_row_without_the_partition_key_does_not_stop_a_list(hotel):
    await put(hotel.cli, "accounts", VALID)
    earlier = replace(hotel.services.runtime.table("accounts"), partition_property="tenant")
    await earlier.commit("t1", [Create("old", {"id": "old"})])
    assert await listed(hotel, "accounts") == [VALID]


async def test_put_names_a_table_that_does_not_exist(hotel):
    await hotel.services.runtime.table("accounts").table.delete_table()
    ran = await put(hotel.cli, "accounts", VALID)
    assert (ran.code, "accounts" in ran.err) == (2, True), ran


@pytest.mark.parametrize("is_windows", [True, False])
async def test_get_prints_ascii_to_a_pipe_that_powershell_may_decode(hotel, monkeypatch, is_windows):
    document = VALID | {"name": "Zoë 😀"}
    await put(hotel.cli, "customers", document)
    monkeypatch.setattr(platforms, "USES_POWERSHELL", is_windows)
    ran = await hotel.cli("documents", "get", "customers", "c1", "first")
    assert (ran.out.isascii(), ran.json) == (is_windows, document)
