"""Tests workers on a database that splits and lags, and responds like the in-memory emulator of Microsoft's Rust SDK.

Azure is probably more forgiving, but that is not documented.
"""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from azure.cosmos import PartitionKey

from local.cosmos import Cosmos
from local.cosmos.faults import Fault
from shared.idempotency import Conflict, Create, Delete, Duplicate, Processed, Refused, Superseded, TransientFailure
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client
from shared.stores.cosmos_session import SESSION_TOKEN
from tests.support.cosmos_proxy import cosmos_proxy
from tests.support.counter import Bench, delivery, kinds


class SplittingDatabase:
    """Has one partition key range, whose id is the number of splits so far."""

    def __init__(self, cosmos, exits):
        self.cosmos = cosmos
        self.splits = 0
        self.refused_reads = 0
        self.failures_have_tokens = False
        self._exits = exits

    async def worker(self, key="account", unique=None, **options):
        """Return a store that has its own client."""
        connection = await self._exits.enter_async_context(cosmos_proxy(self.cosmos, self._respond))
        client = await self._exits.enter_async_context(open_client(Account.from_connection_string(connection)))
        bank = await client.create_database_if_not_exists("bank")
        policy = {"uniqueKeys": [{"paths": [unique]}]} if unique else None
        container = await bank.create_container_if_not_exists(
            "accounts", PartitionKey(f"/{key}"), unique_key_policy=policy
        )
        return CosmosStore(container=container, partition_property=key, **options)

    async def _respond(self, request, forward):
        if "pkranges" in request.path:
            return self._ranges(request)

        headers = request.headers.copy()
        tokens = [token.split(":") for token in headers.pop(SESSION_TOKEN, "").split(",") if token]
        is_point_read = request.method == "GET" and "/docs/" in request.path.rstrip("/")
        if is_point_read and any(int(range_id) < self.splits - 1 for range_id, _ in tokens):
            self.refused_reads += 1
            return web.json_response({"code": "Gone"}, status=410, headers={"x-ms-substatus": "1002"})
        if tokens:
            headers[SESSION_TOKEN] = ",".join(f"0:{progress}" for _, progress in tokens)

        response = await forward(headers)
        token = response.headers.pop(SESSION_TOKEN, None)
        if token and (response.status != 207 or self.failures_have_tokens):
            response.headers[SESSION_TOKEN] = f"{self.splits}:{token.partition(':')[2]}"
            response.headers["x-ms-documentdb-partitionkeyrangeid"] = str(self.splits)
        if response.status == 200 and "x-ms-cosmos-is-batch-request" in headers:
            response.body = json.dumps(
                [{"eTag": '"deleted"'} | result for result in json.loads(response.body)]
            ).encode()
        return response

    def _ranges(self, request):
        etag = f'"{self.splits}"'
        if request.headers.get("if-none-match") == etag:
            return web.Response(status=304, headers={"etag": etag})

        parents = [str(range_id) for range_id in range(self.splits)]
        only = {"id": str(self.splits), "minInclusive": "", "maxExclusive": "FF", "parents": parents}
        return web.json_response({"PartitionKeyRanges": [only]}, headers={"etag": etag})


@pytest.fixture
async def database():
    async with Cosmos.serving() as cosmos, AsyncExitStack() as exits:
        yield SplittingDatabase(cosmos, exits)


async def pay(message, work):
    if await work.get(message["order"]):
        work.create({"id": f"payment-{message['order']}"})
        return "paid"
    if error := {"refuse": Refused, "supersede": Superseded}.get(message["otherwise"]):
        raise error("There is no such order.")
    return "skipped"


@pytest.mark.parametrize("failures_have_tokens", [True, False])
async def test_concurrent_payments_are_applied_once_across_splits_while_a_replica_lags(database, failures_have_tokens):
    database.failures_have_tokens = failures_have_tokens
    shop = await database.worker()
    first, second = [Bench().consumer(store=await database.worker(), handler=pay) for _ in range(2)]

    for splits in range(6):
        database.splits = splits
        database.cosmos.replica.pause()
        order = f"order-{splits}"
        payments = []
        for otherwise in ("refuse", "supersede", "skip"):
            await shop.commit(otherwise, [Create(order, {})])
            payments.append(delivery({"order": order, "otherwise": otherwise}, message_id=order, account=otherwise))

        outcomes = await asyncio.gather(*(first.consume(payment, retry_budget=60) for payment in payments))
        copies = await asyncio.gather(*(second.consume(payment, retry_budget=60) for payment in payments))

        assert outcomes == [Processed("paid")] * 3
        assert kinds(copies) == [Duplicate] * 3
    assert database.refused_reads


@pytest.mark.parametrize("failures_have_tokens", [True, False])
async def test_a_bookmark_is_current_although_a_concurrent_read_empties_the_session(database, failures_have_tokens):
    database.failures_have_tokens = failures_have_tokens
    theirs = await database.worker()
    ours = await database.worker(hook=lambda _: ours._session.start_again())
    database.cosmos.replica.pause()
    await theirs.commit("1", [Create("order", {})])

    assert await ours.read("1", "order", bookmark=await ours.latest_bookmark("1"))


async def test_a_handler_sees_the_document_with_which_its_commit_conflicted(database):
    theirs = await database.worker()
    ours = await database.worker()
    database.cosmos.replica.pause()
    await theirs.commit("1", [Create("account", {"total": 1})])

    assert await Bench().consumer(store=ours).consume(delivery()) == Processed({"total": 6})


async def test_a_split_during_a_query_keeps_the_session(database):
    store = await database.worker()
    database.cosmos.replica.pause()
    await store.commit("1", [Create("order", {})])
    database.cosmos.faults.add(Fault(operation="Query", status=410, substatus=1002))

    assert await store.read_many("1", ["order"])


async def test_a_confirmation_leaves_no_document(database):
    store = await database.worker()

    assert await store.latest_bookmark("1")
    assert [item async for item in store.container.read_all_items()] == []


@pytest.mark.parametrize("container", [{"key": "id"}, {"unique": "/email"}], ids=["key", "unique"])
async def test_a_container_that_allows_no_further_document_confirms_nothing_and_names_the_remedy(database, container):
    store = await database.worker(**container)
    await store.commit("1", [Create("1", {})])

    with pytest.raises(Conflict):
        await store.commit("1", [Create("1", {})])
    with pytest.raises(TransientFailure, match="Use Strong consistency"):
        await store.latest_bookmark("1")


async def test_a_deletion_has_no_etag(database):
    store = await database.worker()
    await store.commit("1", [Create("order", {})])

    assert await store.commit("1", [Delete("order", None)]) == [""]
