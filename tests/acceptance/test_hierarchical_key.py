"""The documented app on a hierarchical partition key, in the real worker, killed in the middle of its commits."""

import asyncio
import json
import shutil
import sys
from pathlib import Path

from azure.cosmos.aio import CosmosClient
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.stack import EMULATOR_KEY, Stack
from shared.app import declarations_of
from tests.docs.pages import load, source_of

from .desk import Desk

ROOT = Path(__file__).parents[2]
PAGE = "existing-data.md"
TENANTS = ("before", "after")
"""Named for when the worker dies: before their commits are executed, or after."""
PURCHASES = [{"tenant": t, "member": m, "points": p} for t in TENANTS for m in (0, 7) for p in (1, 10, 100)]


def write_app(folder):
    (folder / "function_app.py").write_text(source_of(PAGE))
    (folder / "topology.json").write_text(json.dumps(declarations_of(load(PAGE).app).topology.to_json()))
    shutil.copy(ROOT / "host.json", folder)


async def operate(stack, folder, *arguments):
    """Run an operator command on the app, and return its output."""
    settings = folder / "settings.json"
    settings.write_text(json.dumps({"Values": stack.services.settings()}))
    command = [sys.executable, "-m", "shared.cli", "--app", folder, "--settings", settings, *arguments]
    process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stdout=asyncio.subprocess.PIPE)
    output = (await process.communicate())[0].decode()
    assert process.returncode == 0, output
    return output


async def test_a_killed_worker_loses_and_doubles_nothing(tmp_path):
    await asyncio.to_thread(write_app, tmp_path)
    options = {"app_dir": tmp_path, "topology": tmp_path / "topology.json", "logs": tmp_path / "logs"}
    async with (
        Stack.running(azurite=True, settings={"PYTHONPATH": str(ROOT)}, **options) as stack,
        ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as bus,
        CosmosClient(stack.cosmos.endpoint, EMULATOR_KEY) as cosmos,
    ):
        desk = Desk(stack, {}, {}, cosmos.get_database_client("loyalty"))
        members = desk.database.get_container_client("members")

        async def documents(where):
            return [each async for each in members.query_items(f"SELECT * FROM c WHERE {where}")]  # noqa: S608

        async def both_are_held():
            commits = [hold for hold in await stack.cosmos.holds() if hold["operation"] == "Batch"]
            return {hold["partition_key"][0] for hold in commits} == set(TENANTS)

        async def finished():
            waiting = (await stack.service_bus.statistics())["purchases"].waiting
            return not waiting and not await documents("IS_DEFINED(c.unsent)")

        await desk.hold_feed("members")
        for tenant in TENANTS:
            await desk.hold_commits(tenant, when=tenant, drop=True)
        messages = [ServiceBusMessage(json.dumps(each), message_id=f"m{n}") for n, each in enumerate(PURCHASES)]
        await bus.get_queue_sender("purchases").send_messages(messages)
        await desk.until(both_are_held)
        killed = await desk.kill_worker()
        assert {card["tenantId"] for card in await documents("c.id = 'card'")} == {"after"}
        await desk.let_go()
        await stack.host.wait_running(after=killed)
        await desk.expire_locks()
        await desk.until(finished)

        cards = [await members.read_item("card", [tenant, member]) for tenant in TENANTS for member in (0, 7)]
        assert [card["points"] for card in cards] == [111] * 4
        assert (await stack.service_bus.statistics())["purchases"].completed == len(PURCHASES)
        sent = await bus.get_queue_receiver("statements").peek_messages(100)
        assert sorted((json.loads(str(each)) for each in sent), key=PURCHASES.index) == PURCHASES

        assert 'members ["before",0]: card' in await operate(stack, tmp_path, "explain", "m0")
        assert "m11" in await operate(stack, tmp_path, "explain", '["after",7]')
        assert "members" in await operate(stack, tmp_path, "doctor")
