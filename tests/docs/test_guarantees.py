"""Compares the marker in docs/guarantees.md with the one that the tutorial's consumer writes to Cosmos DB."""

import json
import re

from idempotent_consumers import Delivery
from idempotent_consumers.app import Runtime

from local.cosmos import Cosmos

from .pages import load, path_of

PAGE = "guarantees.md"


async def test_the_marker_on_the_page_is_the_one_that_the_library_writes(tmp_path):
    text, app, topology = path_of(PAGE).read_text(encoding="utf-8"), load(PAGE).app, tmp_path / "topology.json"
    shown = json.loads(re.search(r"```json\n(.*?)```", text, re.DOTALL)[1])
    topology.write_text(json.dumps(app.declarations.topology.to_json()))
    async with Cosmos.serving(topology=topology) as cosmos:
        runtime = Runtime(app, {"CosmosConnection": cosmos.connection_string})
        try:
            body = b'{"order_id": "order-1", "customer_id": "c1", "cents": 500}'
            await runtime.consumers["orders"].consumer.consume(Delivery(source="orders", message_id="1", body=body))
            item = await (await runtime.clients.container("customers")).read_item(shown["id"], "c1")
        finally:
            await runtime.close()

    written = {name: value for name, value in item.items() if not name.startswith("_")}
    for varying in ("attemptId", "processedAt"):
        del written["marker"][varying], shown["marker"][varying]
    assert written == shown
