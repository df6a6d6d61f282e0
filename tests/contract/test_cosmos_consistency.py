"""Tests that messages are processed correctly when a lagging replica does not yet show another process's writes.

The account uses Session consistency, which guarantees only that a client reads its own writes.
"""

import json
from dataclasses import dataclass
from uuid import uuid4

import azure.functions as func
import pytest
import pytest_asyncio
from azure.cosmos.aio import CosmosClient

from shared.idempotency import (
    Create,
    Delete,
    Duplicate,
    EntityAsMarker,
    OutboxMessage,
    Processed,
    Reason,
    Refused,
    SessionSettings,
    State,
    Superseded,
    Upsert,
)
from shared.relay.backlog import entries_of
from shared.relay.blocks import blocking, in_turn
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from shared.stores.cosmos_session import Session
from shared.transports.http_resource import HttpResource, get, put
from tests.support.consumers import latest_state_consumer
from tests.support.counter import Bench, delivery, kinds, many, parse
from tests.support.relaying import IN_LINE

pytestmark = pytest.mark.asyncio(loop_scope="package")


@dataclass
class Processes:
    ours: CosmosStore
    theirs: CosmosStore
    partition: str

    def message(self, id="m1", body=None):
        return delivery(body, message_id=id, account=self.partition)

    async def they_write(self, *operations):
        return await self.theirs.commit(self.partition, operations)


@pytest_asyncio.fixture(loop_scope="package")
async def two(database):
    async with open_client(Account.from_connection_string(database.server.connection_string)) as client:
        container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
        database.server.replica.pause()
        yield Processes(database.store(container=container), database.store(), uuid4().hex)
        database.server.replica.resume()


def consumer(store, handler, **options):
    return Bench().consumer(store=store, handler=handler, **options)


async def test_a_process_reads_its_own_commits_while_another_does_not(two):
    older = await two.theirs.latest_bookmark(two.partition)
    await two.they_write(Create("a", {}))
    assert await two.ours.read(two.partition, "a") is None
    assert await two.ours.find(two.partition, {}, limit=1) == []
    assert await two.theirs.read(two.partition, "a", bookmark=older)
    assert await two.theirs.read_many(two.partition, ["a"])


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("query", [False, True])
@pytest.mark.parametrize("otherwise", [Refused, Superseded, None])
async def test_a_decision_to_write_nothing_is_confirmed(two, otherwise, query, count):
    async def pack(message, work):
        if await (work.find({"id": "picked"}) if query else work.get("picked")):
            work.upsert({"id": "packed"})
            return "packed"
        if otherwise:
            raise otherwise("Not picked.")
        return "skipped"

    await two.they_write(Create("picked", {}))
    outcomes = await consumer(two.ours, pack).consume_all(many(count, account=two.partition))
    assert outcomes == [Processed("packed")] * count


async def test_a_redelivery_that_the_handler_now_refuses_is_a_duplicate(two):
    async def refuse(message, work):
        raise Refused("The offer has ended.")

    await Bench().consumer(store=two.theirs).consume(two.message())
    assert isinstance(await consumer(two.ours, refuse).consume(two.message()), Duplicate)


@pytest.mark.parametrize("count", [1, 2])
async def test_an_id_that_another_process_freed_is_no_mismatch(two, database, count):
    async def create(message, work):
        work.create(message)

    await two.they_write(Create("e0", {}))
    database.server.replica.pause()
    await two.they_write(Delete("e0", None))
    copies = [delivery({"id": f"e{n}"}, message_id=f"e{n}", account=two.partition, attempt=2) for n in range(count)]
    creating = consumer(two.ours, create, placement=EntityAsMarker(lambda each: each.message_id))
    assert kinds(await creating.consume_all(copies)) == [Processed] * count


async def write(message, work):
    if message.get("bad"):
        raise Refused("Bad step.")
    work.upsert({"id": "step"})


async def test_a_new_message_is_still_one_request(two, database):
    await consumer(two.ours, write).consume(two.message())
    assert [entry.operation for entry in database.requests(two.partition)] == ["Batch"]


async def test_a_strong_account_needs_no_confirmation(two, database):
    async with CosmosClient(database.server.endpoint, database.server.key, consistency_level="Strong") as client:
        container = await open_container(client, "retail", "orders", partition_key_path="/orderId")
        assert await database.store(container=container).latest_bookmark(two.partition) is None
    assert database.requests(two.partition) == []


@pytest.mark.parametrize(
    ("account", "requested", "needs_confirmation", "is_strong"),
    [
        ("Strong", None, False, True),
        ("BoundedStaleness", None, False, False),
        ("Strong", "Session", True, False),
        (None, None, True, False),
    ],
)
async def test_the_accounts_level_counts_unless_the_client_asks_for_another(
    two, database, monkeypatch, account, requested, needs_confirmation, is_strong
):
    monkeypatch.setattr(database.server.replica, "consistency", account or "Session")
    async with CosmosClient(database.server.endpoint, database.server.key, consistency_level=requested) as client:
        container = client.get_database_client("retail").get_container_client("orders")
        store = database.store(container=container, account_consistency=account)
        bookmark = await store.latest_bookmark(two.partition)
    assert (bookmark is not None, store.traits.is_strongly_consistent) == (needs_confirmation, is_strong)
    assert len(database.requests(two.partition)) == needs_confirmation


async def test_a_session_that_another_process_blocked_stays_blocked(two):
    await consumer(two.theirs, write, sessions=SessionSettings(10)).consume(two.message("m1", {"bad": True}))
    assert (
        await consumer(two.ours, write, sessions=SessionSettings(10)).consume(two.message("m2"))
    ).reason is Reason.BLOCKED


async def test_an_outbox_key_that_another_process_blocked_waits(two):
    async def publish(message, work):
        return ["outbox-" + work.publish(OutboxMessage(destination=IN_LINE.name, body=b"x")) for _ in range(2)]

    outcome = await consumer(two.theirs, publish, publishes=[IN_LINE]).consume(two.message())
    first, second = entries_of([(two.partition, await two.theirs.read(two.partition, id)) for id in outcome.result])
    await two.they_write(blocking(first))
    assert await in_turn(two.ours, [second], lift=False) == []
    await two.they_write(*(Delete(id, None) for id in outcome.result))


async def test_a_state_that_another_process_deleted_is_not_stale(two, database):
    latest = latest_state_consumer(
        name="c", parse=parse, partition=lambda _: two.partition, state=lambda _: State({"id": "s"}, 1), store=two.ours
    )
    await latest.consume_all([two.message()])
    database.server.replica.pause()
    await two.they_write(Delete("s", None))
    assert kinds(await latest.consume_all([two.message()])) == [Processed]


async def call(two, method, name="", **headers):
    resource = HttpResource("r/{id}", two.ours, bool, lambda body: body["name"], lambda _, body: json.loads(body))
    body = json.dumps({"name": name}).encode()
    request = func.HttpRequest("PUT", "/r", headers=headers, route_params={"id": two.partition}, body=body)
    return (await method(resource, request)).status_code


async def test_get_finds_what_another_process_created(two):
    await two.they_write(Create(two.partition, {"name": "A"}))
    assert await call(two, get) == 200


@pytest.mark.parametrize("name", ["A", "C"])
async def test_put_with_the_current_etag_is_written_and_keeps_the_ttl(two, database, name):
    await two.they_write(Create(two.partition, {"name": "A"}))
    database.server.replica.pause()
    (etag,) = await two.they_write(Upsert(two.partition, {"name": "B", "ttl": 900}))
    assert await call(two, put, name, **{"If-Match": etag}) == 200
    stored = await two.theirs.read(two.partition, two.partition)
    assert (stored.body["name"], stored.ttl) == (name, 900)


async def test_a_deleted_entity_returns_404_and_can_be_created_again(two):
    await two.they_write(Create(two.partition, {"marker": {"attemptId": "1", "tombstone": 1}}, ttl=60))
    assert [await call(two, get), await call(two, put, "A"), await call(two, get)] == [404, 201, 200]


async def test_the_session_keeps_the_newest_token_of_a_bounded_number_of_ranges():
    session = Session()
    for token in ("0:1#10#3=9", "1:-1#4", "0:1#9#3=8"):
        session.observe(200, {"x-ms-session-token": token})
    assert session.token("1:-1#5") == "0:1#10#3=9,1:-1#5"
    session.observe(200, {"x-ms-session-token": ",".join(f"{n}:1#1" for n in range(500))})
    assert session.token().count(":") == 200


@pytest.mark.parametrize(
    ("enforces_bookmarks", "resource", "level"),
    [(True, "docs", "Session"), (False, "docs", None), (True, "pkranges", None)],
)
async def test_a_bookmark_sets_the_level_only_for_documents_in_an_account_whose_level_is_unknown(
    enforces_bookmarks, resource, level
):
    session = Session()
    session.enforces_bookmarks = enforces_bookmarks
    headers = {"x-ms-thinclient-proxy-resource-type": resource}

    session.prepare(headers, "0:1#5")

    assert headers.get("x-ms-consistency-level") == level
