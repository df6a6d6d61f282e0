"""Microsoft's host discards a log record without an invocation id, so every outcome must carry that of its own."""

import asyncio
import json
import logging
import re
from collections import defaultdict

import aiohttp
import pytest
import pytest_asyncio

from local.cosmos import Cosmos
from local.host.host import FunctionsHost
from shared.app import IdempotentApp

from .conftest import REPOSITORY

pytestmark = pytest.mark.asyncio(loop_scope="module")

AT_ONCE = 16
APP = """
import asyncio, logging, threading
from concurrent.futures import ThreadPoolExecutor

import azure.functions as func
from shared import Effect, SyncUnitOfWork
from shared.app import IdempotentApp

app = IdempotentApp(database="shop", http_auth_level=func.AuthLevel.ANONYMOUS)
box = app.container("box", partition_key="/job")
all_threads, all_tasks = threading.Barrier(16, timeout=120), asyncio.Barrier(16)
threads = ThreadPoolExecutor(16)

def received(req):
    # This runs in the worker's own task or thread, so its record has the right id.
    logging.info("received %s", req.get_json()["job"])
    return req.get_json()["job"]

@app.route("def")
@app.once("def", identity=received, caller=None, in_doubt="repeat")
def blocking(req: func.HttpRequest) -> str:
    all_threads.wait()
    return "done"

@app.route("async")
@app.once("async", identity=received, caller=None, in_doubt="repeat")
async def awaiting(req: func.HttpRequest) -> str:
    await all_tasks.wait()
    return "done"

@app.once("helper", identity=lambda order: order["job"], fingerprint="content", in_doubt="repeat")
def helper(order):
    all_threads.wait()
    return object()  # It cannot be recorded, so `once` also logs a warning on this thread.

@app.route("helper")
async def calling(req: func.HttpRequest) -> str:
    received(req)
    asyncio.get_running_loop().set_default_executor(threads)
    await asyncio.to_thread(helper, req.get_json())
    return "done"

@app.on_http("handler", container=box, partition="job", effects=[Effect(name="mail")], caller=received)
def handler(order: dict, work: SyncUnitOfWork) -> None:
    all_threads.wait()
    logging.info("handling %s", order["job"])
    work.effect("mail", lambda key: logging.info("mailing %s", order["job"]), request=order)
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def host(storage, tmp_path_factory):
    folder = tmp_path_factory.mktemp("app")
    (folder / "host.json").write_text('{"version": "2.0"}')
    (folder / "function_app.py").write_text(f"import sys\nsys.path.insert(0, {str(REPOSITORY)!r})\n{APP}")
    app = IdempotentApp(database="shop")
    app.container("box", partition_key="/job")
    topology = tmp_path_factory.mktemp("cosmos") / "topology.json"
    topology.write_text(json.dumps(app.declarations.topology.to_json()))

    async with Cosmos.serving(topology=topology) as cosmos:
        settings = {
            "AzureWebJobsStorage": storage,
            "CosmosConnection": cosmos.connection_string,
            "AzureWebJobs.reconcile_effects.Disabled": "true",
            "IDEMPOTENCY_LOG_EVERY_EVENT": "true",
            "PYTHON_THREADPOOL_THREAD_COUNT": str(AT_ONCE),
        }
        async with FunctionsHost.running(folder, settings) as running:
            yield running


async def logs_by_job(host, route, caplog, first=0):
    """Post all jobs at once, and return the worker's log records that name each."""
    caplog.set_level(logging.INFO, "local.host")
    caplog.clear()

    async def post(job):
        headers = {"Idempotency-Key": job}
        async with session.post(f"{host.url}/api/{route}", json={"job": job}, headers=headers):
            pass

    async with aiohttp.ClientSession(raise_for_status=True) as session:
        await asyncio.gather(*(post(f"job-{number:04}") for number in range(first, first + AT_ONCE)))

    logs = defaultdict(list)
    for record in caplog.records:
        log = getattr(record, "app_log", None)
        if log and (job := re.search(r"job-\d{4}", log.message)):
            logs[job[0]].append(log)
    return logs


def assert_attributed(logs, text):
    assert len(logs) == AT_ONCE
    for received, *later in logs.values():
        assert received.invocation_id
        assert any(text in log.message for log in later)
        assert {log.invocation_id for log in later} == {received.invocation_id}


@pytest.mark.parametrize("route", ["def", "async", "helper"])
async def test_the_outcomes_of_once_have_the_id_of_their_invocation(host, route, caplog):
    assert_attributed(await logs_by_job(host, route, caplog), "processed")
    assert_attributed(await logs_by_job(host, route, caplog), "duplicate")


async def test_the_logs_of_a_def_handler_and_its_effect_have_the_id_of_their_invocation(host, caplog):
    logs = await logs_by_job(host, "handler", caplog)
    assert_attributed(logs, "handling")
    assert_attributed(logs, "mailing")


async def test_a_warning_on_the_thread_of_a_helper_has_an_invocation_id(host, caplog):
    await logs_by_job(host, "helper", caplog, first=AT_ONCE)
    logs = [record.app_log for record in caplog.records if "a copy will not get" in record.getMessage()]
    assert len({log.invocation_id for log in logs} - {""}) == AT_ONCE
