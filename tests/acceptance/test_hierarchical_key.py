"""Runs the documentation's example app for hierarchical partition keys, and kills its worker during commits."""

import json

from azure.cosmos.aio import CosmosClient

from local.stack import EMULATOR_KEY
from tests.docs.pages import app_of

from .loyalty import PURCHASES, TENANTS, running


async def test_a_killed_worker_loses_and_doubles_nothing(tmp_path):
    async with (
        running(app_of("existing-resources.md"), tmp_path) as app,
        CosmosClient(app.desk.stack.cosmos.endpoint, EMULATOR_KEY) as cosmos,
    ):
        desk, members = app.desk, cosmos.get_database_client("shop").get_container_client("members")

        async def documents(where):
            found = members.query_items(f"SELECT * FROM c WHERE {where}", continuation_token_limit=4)  # noqa: S608
            return [each async for each in found]

        async def held():
            return {
                hold["partition_key"][0] for hold in await desk.stack.cosmos.holds() if hold["operation"] == "Batch"
            }

        async def points():
            cards = await documents("c.id = 'card'")
            return {(card["tenantId"], card["member"]["number"]): card["points"] for card in cards}

        async def all_are_sent():
            return not await documents("IS_DEFINED(c.unsent)")

        await desk.hold_feed("members")
        for tenant in TENANTS:
            await desk.hold_commits(tenant, when=tenant, drop=True)
        await app.assert_survives_a_kill(held=held, release=desk.release_all, points=points)

        await desk.until(all_are_sent)
        sent = await app.bus.get_queue_receiver("statements").peek_messages(100)
        assert sorted((json.loads(str(each)) for each in sent), key=PURCHASES.index) == PURCHASES
        assert 'members ["before",0]: card' in await app.operate("explain", "m0")
        assert "m11" in await app.operate("explain", '["after",7]')
        assert "members" in await app.operate("doctor")
