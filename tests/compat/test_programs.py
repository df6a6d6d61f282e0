"""Tests that the examples from earlier releases' documentation run unchanged on the current code."""

import inspect
import json
import sys
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import ModuleType

import azure.functions as func
import pytest
from shared.topology import Topology

import shared.idempotency as lib
from local.cosmos import Cosmos
from shared.stores.late import LateStore
from shared.stores.memory import MemoryStore
from shared.transports import service_bus
from tests.compat.program import INBOX, deliver, event, nothing, text, word
from tests.compat.recorded import RELEASES, ROOT, blocks_of, files_of
from tests.examples import service_bus_message


def load(release, name):
    module = {"__name__": "shared.retail.released", "__package__": "shared.retail"}
    exec(compile(files_of(release)[name], ROOT / name, "exec"), module)  # noqa: S102
    return module


class FirstReleaseStore:
    """A custom store with the three methods of the first release; `commit` returns nothing."""

    def __init__(self):
        self._inner = MemoryStore("orderId")

    async def read(self, partition, id, *, bookmark=None):
        return await self._inner.read(partition, id, bookmark=bookmark)

    async def read_many(self, partition, ids, *, bookmark=None):
        return await self._inner.read_many(partition, ids, bookmark=bookmark)

    async def commit(self, partition, operations):
        assert all(type(each) in (lib.Create, lib.Upsert, lib.Replace, lib.Delete) for each in operations)
        await self._inner.commit(partition, operations)


class SecondReleaseStore(FirstReleaseStore):
    partition_property = "orderId"

    async def read_across(self, places):
        return await self._inner.read_across(places)

    async def commit(self, partition, operations):
        return await self._inner.commit(partition, operations)


def late_store():
    async def open_store():
        return FirstReleaseStore()

    return LateStore(open_store)


@pytest.mark.parametrize("new_store", [FirstReleaseStore, SecondReleaseStore, late_store])
@pytest.mark.parametrize("source", [("ac9d40a", "README.md#0"), ("69464a0", "README.md#1")])
async def test_released_readme_handler_works_with_a_custom_store(source, new_store):
    module, store = load(*source), new_store()
    for order in "12":
        await store.commit(order, [lib.Create(order, {})])
    consumer = lib.IdempotentConsumer(
        name="pay",
        parse=module["RecordPayment"].from_delivery,
        partition=module["paid_order"],
        handler=module["record_payment"],
        store=store,
        placement=INBOX,
    )
    ids = ["1/a", "1/b", "1/c", "2/a", "2/b"]
    batch = [lib.Delivery(source="q", message_id=id, body=text({"orderId": id[0], "amount": 1})) for id in ids]
    assert word(await consumer.consume(batch[0], patience=0)) == "Processed"
    assert list(map(word, await consumer.consume_all(batch, patience=0))) == ["Duplicate", *["Processed"] * 4]
    assert (await store.read("1", "1")).body["paid"] == "3"


@pytest.mark.parametrize("release", RELEASES)
def test_released_topology_file_is_still_read(release):
    files = files_of(release)
    topology = Topology.from_json(json.loads(files.get("topology.json") or files["shared/topology.json"]))
    assert topology.container("orders").partition_property == "orderId"
    assert topology.queue("orders").retention().duration == timedelta(days=28)


@pytest.mark.parametrize("release", RELEASES)
def test_released_function_app_still_registers_its_functions(release):
    functions = load(release, "function_app.py")["app"].get_functions()
    assert {"place_order", "record_movement", "health"} <= {each.get_function_name() for each in functions}


@pytest.fixture
def wheel_app(tmp_path, monkeypatch):
    @asynccontextmanager
    async def running(name, database, container, path):
        file = tmp_path / "topology.json"
        file.write_text(json.dumps({"database": database, "containers": {container: {"partitionKeyPath": path}}}))
        async with Cosmos.serving(topology=file) as server:
            monkeypatch.setenv("CosmosConnection", server.connection_string)
            module = load("69464a0", name)
            async with module["opened"]:
                yield module

    return running


async def test_released_queue_example_stores_the_order(wheel_app):
    async with wheel_app("README.md#7", "retail", "orders", "/orderId") as app:
        for _ in range(2):
            await app["keep_order"](service_bus_message(b'{"n": 1}', message_id="1/placed"))
        assert (await app["ORDERS"].consumer.store.read("1", "order")).body["order"] == {"n": 1}


async def test_released_http_example_applies_a_repeated_request_once(wheel_app):
    request = func.HttpRequest(
        "POST", "/", headers={"Idempotency-Key": "k"}, route_params={"account": "a"}, body=b'{"amount": "2.50"}'
    )
    async with wheel_app("docs/recipes.md#0", "bank", "accounts", "/account") as app:
        assert [json.loads((await app["pay"](request)).get_body()) for _ in range(2)] == [{"balance": "2.50"}] * 2


async def test_released_webhook_example_accepts_a_repeated_event(wheel_app):
    request = func.HttpRequest("POST", "/", body=text(event("e", data={"url": "u"})))
    async with wheel_app("docs/recipes.md#2", "archive", "files", "/event") as app:
        assert [(await app["note"](request)).status_code for _ in range(2)] == [204, 204]
        assert (await app["FILES"].consumer.store.read("e", "file")).body["url"] == "u"


async def test_released_timer_example_writes_its_report(wheel_app):
    async with wheel_app("docs/recipes.md#3", "plant", "reports", "/schedule") as app:
        await app["daily"](None)
        assert await app["REPORTS"].read("daily", "last")


PAGES = sorted({name.partition("#")[0] for name in files_of("cd1b625") if "#" in name})


@pytest.mark.parametrize("page", PAGES)
async def test_the_examples_of_a_page_run_and_their_tests_pass(page, monkeypatch, request):
    module = ModuleType("released_page")
    monkeypatch.setitem(sys.modules, module.__name__, module)  # pydantic looks up the module to resolve annotations.
    exec("\n".join(blocks_of("cd1b625", page)), vars(module))  # noqa: S102
    for name, value in list(vars(module).items()):
        if isinstance(value, func.FunctionApp):
            assert all(function.get_trigger() for function in value.get_functions())
        elif name.startswith("test_"):
            result = value(*map(request.getfixturevalue, inspect.signature(value).parameters))
            if inspect.isawaitable(result):
                await result


async def test_cache_and_deliveries_accept_the_arguments_of_every_release():
    from shared.idempotency.cache import CompletedMarkers
    from shared.idempotency.placement import marker_in
    from shared.idempotency.unit_of_work import MARKER_PREFIX

    store, cache = MemoryStore("p"), CompletedMarkers(1, timedelta(days=1))
    parts = {"parse": str, "partition": lambda _: "p", "handler": nothing, "store": store, "placement": INBOX}
    await deliver(lib.IdempotentConsumer(name="c", **parts), "m")
    marker = marker_in(await store.read("p", MARKER_PREFIX + lib.DeduplicationKey.of("c", "q", "m").digest))
    now = datetime.now(UTC)
    cache.remember(marker)
    assert cache.recall(marker.key, now) == cache.recall(key=marker.key, now=now) == marker
    assert service_bus.deliveries(service_bus_message(), queue="q") == service_bus.deliveries(
        service_bus_message(), "q"
    )
    cache.remember("p", marker)
    assert cache.recall("p", marker.key, now) == cache.recall("p", key=marker.key, now=now) == marker
    assert cache.recall(partition="other", key=marker.key, now=now) is None
