"""Tests that `doctor` names the index paths that an existing container lacks."""

import pytest
from azure.cosmos import PartitionKey
from azure.cosmos.aio import CosmosClient

from local.cosmos.faults import Fault
from local.cosmos.service import Cosmos
from shared.app import IdempotentApp
from shared.operations.doctor import database
from shared.operations.doctor.checks import Verdict, run_check
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target

NEEDED = ["/code/?", "/value/order/?"]


async def finding_for(included, excluded, fault=None):
    app = IdempotentApp(database="shop")
    app.container("coupons", partition_key="/customer", indexed=NEEDED)
    policy = {
        "includedPaths": [{"path": path} for path in included],
        "excludedPaths": [{"path": path} for path in excluded],
    }

    async with Cosmos.serving() as cosmos, CosmosClient.from_connection_string(cosmos.connection_string) as client:
        shop = await client.create_database("shop")
        await shop.create_container("coupons", PartitionKey("/customer"), default_ttl=-1, indexing_policy=policy)
        if fault:
            cosmos.faults.add(fault)

        services = Services.of(app, Target("test", {"CosmosConnection": cosmos.connection_string}))
        try:
            [check] = [check for check in database.checks(services) if "indexes" in check.what]
            return await run_check(services, check)
        finally:
            await services.close()


@pytest.mark.parametrize(
    ("included", "excluded", "missing"),
    [
        (["/*"], [], []),
        (["/code/?", "/value/*"], ["/*"], []),
        (["/*"], ["/value/*"], ["/value/order/?"]),
        (["/customer/?"], ["/*"], NEEDED),
    ],
)
async def test_each_missing_path_is_named(included, excluded, missing):
    finding = await finding_for(included, excluded)

    assert finding.verdict == (Verdict.FAILED if missing else Verdict.OK)
    assert [path for path in NEEDED if path in str(finding)] == missing


async def test_another_failure_is_not_taken_for_a_missing_index():
    finding = await finding_for(["/*"], [], Fault(operation="Query", status=405, times=None))

    assert finding.verdict == Verdict.FAILED
    assert "/code/?" not in str(finding)
