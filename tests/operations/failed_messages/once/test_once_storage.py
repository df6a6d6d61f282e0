"""`once` with the real Table storage SDK and Azurite, called as the worker calls it."""

import asyncio
import gc
import inspect
import logging
import multiprocessing
import threading
import time
from dataclasses import replace
from datetime import timedelta
from unittest.mock import patch
from uuid import uuid4

import azure.functions as func
import pytest
from aiohttp import web
from azure.data.tables.aio import TableClient, TableServiceClient

from shared.app import IdempotentApp, Runtime
from shared.app.wiring.clients import AzureClients
from shared.idempotency import Claims, TransientFailure
from tests.app.once.triggers import looping
from tests.support.table_proxy import table_proxy

UNLIMITED = {"strategy": "fixed_delay", "max_retry_count": "-1", "delay_interval": "00:00:05"}
TRIGGERS = {
    "Storage queue": lambda app: app.queue_trigger("message", "queue", "Storage"),
    "Service Bus queue": lambda app: app.service_bus_queue_trigger("message", "Bus", "queue"),
    "subscription": lambda app: app.service_bus_topic_trigger("message", "Bus", "topic", "subscription"),
    "event hub": lambda app: app.event_hub_message_trigger("message", "hub", "Hubs"),
    "change feed": lambda app: app.cosmos_db_trigger("message", "Cosmos", "database", "container"),
    "Event Grid": lambda app: app.event_grid_trigger("message"),
    "blob": lambda app: app.blob_trigger("message", "files/{name}", "Storage"),
    "timer": lambda app: app.timer_trigger("message", "0 0 * * * *"),
    "HTTP": lambda app: app.route("work", trigger_arg_name="message"),
}


class Crash(BaseException):
    pass


class Storage:
    def __init__(self, monkeypatch):
        self.app, self.requests, self.status = IdempotentApp(), 0, None
        self.is_silent = False
        self._monkeypatch = monkeypatch

    async def intercept(self, _body, forward):
        self.requests += 1
        if self.is_silent:
            await asyncio.Event().wait()
        return web.Response(status=self.status) if self.status else await forward()

    def claims(self, **settings):
        self._monkeypatch.setattr(Runtime, "once", lambda *args: replace(ONCE(*args), claims=Claims(**settings)))

    async def invoke(self, message):
        function = self.app.get_functions()[0].get_user_function()
        if inspect.iscoroutinefunction(function):
            return await function(message=message)
        return await asyncio.to_thread(function, message=message)


ONCE, OPEN_TABLE = Runtime.once, AzureClients.open_table


@pytest.fixture
async def storage(azurite, monkeypatch):
    storage = Storage(monkeypatch)
    async with table_proxy(azurite, storage.intercept) as connection:
        monkeypatch.setenv("AzureWebJobsStorage", connection)
        yield storage
        if storage.app._runner:
            await asyncio.to_thread(storage.app._runner.close)


async def test_the_table_is_created_on_first_use_and_an_expected_copy_costs_one_request(storage, azurite):
    work = storage.app.once("work", identity=str, fingerprint="content", in_doubt="repeat")(lambda id: uuid4().hex)
    await asyncio.to_thread(work, "first")
    async with TableServiceClient.from_connection_string(azurite) as tables:
        await tables.delete_table("OnceKeys")
    await asyncio.to_thread(work, "first")

    storage.requests = 0
    result = await asyncio.to_thread(work, "a")
    assert storage.requests == 2
    assert (await asyncio.to_thread(work, "a"), storage.requests) == (result, 3)


async def test_a_new_key_needs_no_transaction(storage):
    work, id = (
        storage.app.once("work", identity=str, fingerprint="content", in_doubt="repeat")(lambda id: uuid4().hex),
        uuid4().hex,
    )
    with patch.object(
        TableClient, "submit_transaction", autospec=True, side_effect=TableClient.submit_transaction
    ) as submit:
        assert await asyncio.to_thread(work, id) == await asyncio.to_thread(work, id)
    assert submit.call_count == 0


async def test_a_table_that_is_deleted_during_the_call_still_gets_the_result(storage, azurite):
    @storage.app.once("work", identity=str, fingerprint="content", in_doubt="repeat")
    async def work(id):
        async with TableServiceClient.from_connection_string(azurite) as tables:
            await tables.delete_table("OnceKeys")
        return uuid4().hex

    id = uuid4().hex
    assert await work(id) == await work(id)


async def test_a_403_names_the_missing_role(storage, caplog):
    work = storage.app.once(
        "work", identity=str, wait=timedelta(seconds=0.5), fingerprint="content", in_doubt="repeat"
    )(lambda id: id)
    storage.status = 403
    with pytest.raises(TransientFailure, match="Storage Table Data Contributor"):
        await asyncio.to_thread(work, "a")
    assert "Storage Table Data Contributor" in caplog.text


@pytest.mark.parametrize("fault", ["crashed owner", "outage"])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("trigger", TRIGGERS)
async def test_no_trigger_acknowledges_a_message_that_has_not_been_processed(storage, trigger, is_async, fault):
    app, id, runs = storage.app, uuid4().hex, []
    message = func.HttpRequest("POST", "/", body=b"") if trigger == "HTTP" else "body"

    def work(message):
        runs.append(message)
        if fault == "crashed owner" and len(runs) == 1:
            raise Crash

    async def work_async(message):
        work(message)

    protect = app.once(
        "work", identity=lambda _: id, wait=timedelta(), fingerprint="content", caller=None, in_doubt="repeat"
    )
    function = protect(work_async if is_async else work)
    if trigger == "change feed":  # It receives batches, so `once` must be on a helper.
        function = looping(function, is_async)
        message = [message]
    app.retry(**UNLIMITED)(TRIGGERS[trigger](app)(function))
    if fault == "outage":
        storage.status = 503
    else:
        with pytest.raises(Crash):
            await storage.invoke(message)
    before = len(runs)

    if trigger == "HTTP":
        assert (await storage.invoke(message)).status_code == (503 if fault == "outage" else 409)
    else:
        with pytest.raises(TransientFailure):
            await storage.invoke(message)
    assert len(runs) == before

    storage.status = None
    once = ONCE(app._runner.runtime, app.declarations.once["work"].declaration, 0)
    object.__setattr__(claims := Claims(), "skew", -once.claims.lease)  # Every earlier lease has now expired.
    storage._monkeypatch.setattr(Runtime, "once", lambda *_: replace(once, claims=claims))
    for _ in range(2):
        await storage.invoke(message)
    assert len(runs) == before + 1


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_loop_that_catches_every_exception_cannot_hide_an_outage(storage, is_async):
    app, done = storage.app, []
    save = app.once(uuid4().hex, identity=str, wait=timedelta(), fingerprint="content", in_doubt="repeat")(
        lambda item: done.append(item)
    )

    def read(message):
        for item in message:
            try:
                save(item)
            except Exception:
                logging.exception("An item failed.")

    async def read_async(message):
        await asyncio.to_thread(read, message)

    app.retry(**UNLIMITED)(TRIGGERS["event hub"](app)(read_async if is_async else read))
    await storage.invoke("a")
    storage.status, storage.requests = 503, 0
    with pytest.raises(TransientFailure):
        await storage.invoke("abc")
    assert storage.requests == 1
    storage.status = None
    await storage.invoke("abc")
    assert done == ["a", "b", "c"]


@pytest.mark.filterwarnings("ignore:.* use of fork:DeprecationWarning:multiprocessing.popen_fork")  # on purpose
async def test_a_forked_process_has_its_own_connections_and_leaves_those_of_its_parent_alone(storage):
    work = storage.app.once(uuid4().hex, identity=str, wait=timedelta(), fingerprint="content", in_doubt="repeat")(
        lambda id: uuid4().hex
    )

    def child(expected):
        assert work("a") == expected
        gc.collect()

    def parent():
        result = work("a")
        process = multiprocessing.get_context("fork").Process(target=child, args=[result])
        process.start()
        process.join(30)
        process.kill()
        outcomes.append((process.exitcode, work("a") == result))

    # On Python 3.13.0, every child that is forked from an executor's thread exits with 1.
    outcomes = []
    thread = threading.Thread(target=parent)
    thread.start()
    await asyncio.to_thread(thread.join)
    assert outcomes == [(0, True)]


async def test_the_claim_is_renewed_while_the_function_blocks_its_event_loop(storage):
    storage.claims(lease=timedelta(seconds=0.3))

    @storage.app.once(uuid4().hex, identity=str, fingerprint="content", in_doubt="repeat")
    async def work(id):
        deadline, claimed = time.monotonic() + 30, storage.requests
        while storage.requests < claimed + 3 and time.monotonic() < deadline:
            time.sleep(0.01)  # noqa: ASYNC251
        return storage.requests - claimed

    assert await asyncio.to_thread(asyncio.run, work("a")) >= 3
