"""Following the printed commands applies each event once, if the events have no ids and some are copies of others."""

import asyncio
import json
import re
import runpy
import shlex
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from uuid import uuid4

import aiohttp
from azure.eventhub import EventData

from local.stack import Stack
from local.stack.host import start_host
from local.stack.launcher import ROOT, Launcher
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.status.checkpoints import readings
from tests.support.terminal import run, with_reason

APP = """
from shared.app import IdempotentApp

app = IdempotentApp(database="grid")
meters = app.container("meters", partition_key="/meter")


@app.on_event_hub("readings", container=meters, partition="meter", timeout=20{identity})
async def add_reading(message: dict, work) -> None:
    total = await work.get("total") or dict(id="total", readings=[])
    work.upsert(total | dict(readings=[*total["readings"], message["reading_id"]]))
"""
SENT = ["r1", "r2", "r1", "r3", "r2"]


async def cli(*words):
    """Run a command with the code that is now in the folder."""
    sys.modules.pop("function_app", None)
    try:
        return await run(*words)
    finally:
        sys.modules.pop("function_app", None)


async def follow(status):
    """Run the first command that `status` prints. A placeholder for an id gets a fresh one."""
    _, *words = shlex.split(re.search(r"  Next: .*\n(.*)", status.out)[1])
    return await cli(*(uuid4() if word == "ID" else word for word in with_reason(words)))


@asynccontextmanager
async def deployed(folder, settings):
    async with aiohttp.ClientSession() as http, AsyncExitStack() as exits:
        yield await start_host(Launcher(exits, http, folder), 0, folder, settings | {"PYTHONPATH": str(ROOT)})


async def until_read(stack, services):
    async def is_read():
        partitions = (await stack.event_hubs.statistics())["readings"].partitions
        read = {id: each.read for id, each in (await readings(services, "readings", "$Default")).items()}
        return all(read.get(each.id) == each.last_sequence_number for each in partitions if each.events)

    async with asyncio.timeout(90):
        while not await is_read():  # noqa: ASYNC110 - other processes cannot set an asyncio.Event
            await asyncio.sleep(0.2)


async def test_following_the_advice_applies_each_event_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    (tmp_path / "host.json").write_text((ROOT / "host.json").read_text())
    (code := tmp_path / "function_app.py").write_text(APP.format(identity=""))
    assert (await cli("topology")).code == 0
    async with (
        Stack.running(host=False, azurite=True, topology=tmp_path / "topology.json", logs=tmp_path) as stack,
        AsyncExitStack() as exits,
    ):
        settings = stack.services.settings()
        (file := tmp_path / "settings.json").write_text(json.dumps({"Values": settings}))
        services = Services.of(runpy.run_path(str(code))["app"], Target("the test", settings))
        exits.push_async_callback(services.close)
        async with services.runtime.clients.brokers.event_hubs().client("readings") as hub:
            events = [EventData(json.dumps({"meter": "m", "reading_id": each})) for each in SENT]
            await hub.send_batch(events, partition_key="m")

        async with deployed(tmp_path, settings):
            await until_read(stack, services)
            first = await cli("--settings", file, "status")
            assert "5 × NoStableKey" in first.out
            await follow(first)  # An operator may try the command before changing the code.
            await until_read(stack, services)

        code.write_text(APP.format(identity=', identity="reading_id"'))
        assert (await cli("topology", "--accept-keys")).code == 0
        async with deployed(tmp_path, settings):
            assert (await follow(await cli("--settings", file, "status"))).code == 0
            await until_read(stack, services)
            assert (await cli("--settings", file, "status", "--without", "logs")).code == 0

        total = await services.runtime.stores["meters"].read("m", "total")
        assert sorted(total.body["readings"]) == ["r1", "r2", "r3"]
        assert "declare identity=" in re.search("  Next: .*", first.out)[0]
