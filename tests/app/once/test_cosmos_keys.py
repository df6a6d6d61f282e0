"""`once` with its keys in Cosmos DB reads a key first only if the account's reads cannot be stale."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from azure.cosmos.aio import CosmosClient
from azure.functions.servicebus import ServiceBusMessage

from local.cosmos import Cosmos
from shared.app import IdempotentApp


class Mailer:
    def __init__(self):
        self.app, self.runs = IdempotentApp(database="bank"), []
        keys = self.app.container("keys", partition_key="/key")

        @self.app.once(
            "mail",
            identity=lambda message: message.message_id,
            container=keys,
            fingerprint="content",
            in_doubt="repeat",
        )
        async def mail(message):
            self.runs.append(message.delivery_count)
            return len(self.runs)

        self._mail = mail

    async def deliver(self, count):
        properties = {"application_properties": {}, "user_properties": {}}
        return await self._mail(ServiceBusMessage(body=b"", message_id="m1", delivery_count=count, **properties))


@pytest.fixture
def account(tmp_path, monkeypatch):
    @asynccontextmanager
    async def serving(consistency):
        mailer, topology = Mailer(), tmp_path / "topology.json"
        topology.write_text(json.dumps(mailer.app.declarations.topology.to_json()))
        async with Cosmos.serving(topology=topology) as cosmos:
            cosmos.replica.consistency = consistency
            monkeypatch.setenv("CosmosConnection", cosmos.connection_string)
            monkeypatch.setenv("AzureWebJobsStorage", "UseDevelopmentStorage=true")
            try:
                yield cosmos, mailer
            finally:
                await asyncio.to_thread(mailer.app._runner.close)

    return serving


@pytest.mark.parametrize(("consistency", "requests"), [("Strong", ["Read"]), ("Session", ["Batch", "Read"])])
async def test_a_redelivery_costs_one_request_only_on_a_strong_account(account, consistency, requests):
    async with account(consistency) as (cosmos, mailer):
        await mailer.deliver(1)
        cosmos.requests.clear()
        assert await mailer.deliver(2) == 1
        assert [each.operation for each in cosmos.requests.entries() if each.partition_key] == requests


@pytest.mark.parametrize("consistency", ["Strong", "Session"])
async def test_a_key_that_was_freed_elsewhere_runs_again_beside_a_lagging_replica(account, consistency):
    async with account(consistency) as (cosmos, mailer):
        await mailer.deliver(1)
        await mailer.deliver(2)
        async with CosmosClient(cosmos.endpoint, cosmos.key) as operator:
            keys = operator.get_database_client("bank").get_container_client("keys")
            [key] = [each async for each in keys.read_all_items()]
            cosmos.replica.pause()
            await keys.delete_item(key["id"], key["key"])
        await mailer.deliver(3)
        assert mailer.runs == [1, 3]
