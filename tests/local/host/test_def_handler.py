"""Runs a `def` handler in Microsoft's Python worker, with the Cosmos DB SDK."""

import asyncio
import json
import logging

import aiohttp

from local.cosmos import Cosmos
from local.host.host import FunctionsHost
from shared.app import IdempotentApp

from .conftest import REPOSITORY

APP = """
import logging, sys, threading
sys.path.insert(0, {repository!r})
from shared import Effect, SyncUnitOfWork
from shared.app import IdempotentApp

app = IdempotentApp(database="shop", http_auth_level=func.AuthLevel.ANONYMOUS)
box = app.container("box", partition_key="/owner")
both = threading.Barrier(2)

def send(key):
    both.wait(120)  # If this blocked the event loop, the other request could not get here.
    logging.getLogger("mail").warning("sent")
    return key

@app.on_http("mails", container=box, partition="owner", effects=[Effect(name="mail")], caller=lambda _: "test")
def mail(message: dict, work: SyncUnitOfWork):
    receipt = work.effect("mail", send, request=message)
    work.upsert({{"id": "mail", "receipt": receipt, "earlier": work.get("mail")}})
    return [receipt, box.store.read(message["owner"], "mail")]
"""


async def test_blocking_handlers_run_together_once_and_log_under_their_invocations(make_app, tmp_path, caplog):
    caplog.set_level(logging.INFO, "local.host")
    app = IdempotentApp(database="shop")
    app.container("box", partition_key="/owner")
    (topology := tmp_path / "topology.json").write_text(json.dumps(app.declarations.topology.to_json()))
    async with Cosmos.serving(topology=topology) as cosmos:
        folder = make_app(APP.format(repository=str(REPOSITORY)))
        settings = {"CosmosConnection": cosmos.connection_string, "AzureWebJobs.reconcile_effects.Disabled": "true"}
        async with (
            FunctionsHost.running(folder, settings) as host,
            aiohttp.ClientSession(raise_for_status=True) as session,
        ):

            async def post(owner):
                headers = {"Idempotency-Key": owner * 8}
                async with session.post(f"{host.url}/api/mails", json={"owner": owner}, headers=headers) as response:
                    return await response.json()

            first = await asyncio.gather(post("a"), post("b"))
            assert [await post("a"), await post("b")] == first
    lines = [each.getMessage().split(" ", 2) for each in caplog.records if each.getMessage().endswith("mail: sent")]
    assert [name for name, *_ in lines] == ["mail", "mail"]
    assert len({invocation for _, invocation, _ in lines}) == 2
