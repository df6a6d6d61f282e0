"""A timer's run stores nothing but its commits. A record of each run would reveal a crash, but break these programs."""

from azure.cosmos.aio import CosmosClient

from shared.app import IdempotentApp
from shared.idempotency import Create, Occurrence, TransientFailure, UnitOfWork

from .stage import DAY, MINUTE, staged
from .triggers import timer_request


async def fire(stage, function):
    return await stage.invoke(function, timer_request(stage.clock.now()))


async def test_a_timer_that_queries_its_tenants_bills_only_real_ones(azurite, tmp_path):
    app = IdempotentApp(database="shop")
    fees = app.container("fees", partition_key="/tenantId")
    billed = []

    async def tenants():
        async with CosmosClient.from_connection_string(stage.hotel.cli.settings["CosmosConnection"]) as client:
            container = client.get_database_client("shop").get_container_client("fees")
            return [tenant async for tenant in container.query_items("SELECT DISTINCT VALUE c.tenantId FROM c")]

    async def fees_due(now):
        for tenant in await stage.worker.request(tenants):
            yield Occurrence("fee", now, step=tenant)

    @app.on_timer("0 0 6 * * *", name="bill", container=fees, partition="step", due=fees_due)
    async def bill(occurrence: Occurrence, work: UnitOfWork):
        billed.append(occurrence.step)

    async with staged(app, azurite, tmp_path) as stage:
        for tenant in ("acme", "globex"):
            profile = Create("profile", {"id": "profile", "tenantId": tenant})
            await stage.hotel.services.runtime.stores["fees"].commit(tenant, [profile])

        for _ in range(2):
            assert await fire(stage, "bill") is None
            await stage.wait(DAY)

    assert sorted(billed) == ["acme", "acme", "globex", "globex"]


async def test_a_timer_with_nothing_due_sends_no_requests_during_an_outage(azurite, tmp_path):
    app = IdempotentApp(database="shop")
    imports = app.container("imports", partition_key="/name")
    requests = []

    async def nothing_due(_now):
        for occurrence in ():
            yield occurrence

    @app.on_timer("*/5 * * * * *", name="poll", container=imports, due=nothing_due)
    async def poll(occurrence: Occurrence, work: UnitOfWork):
        work.create({"id": occurrence.step})

    def fail(method, *_):
        requests.append(method)
        raise TransientFailure("The database is down.")

    async with staged(app, azurite, tmp_path) as stage:
        stage.before_request = fail
        for _ in range(30 * MINUTE // 5):
            assert await fire(stage, "poll") is None
            await stage.wait(5)

    assert requests == []


async def test_a_run_that_has_committed_needs_no_attention_if_the_database_then_fails(azurite, tmp_path):
    app = IdempotentApp(database="shop")
    reports = app.container("reports", partition_key="/schedule")
    is_down = False

    @app.on_timer("0 0 6 1 * *", name="monthly", container=reports)
    async def monthly(occurrence: Occurrence, work: UnitOfWork):
        work.create({"id": "report"})

    def fail_after_the_report(method, *arguments):
        nonlocal is_down
        if is_down:
            raise TransientFailure("The database is down.")
        is_down = method == "commit" and any(operation.id == "report" for operation in arguments[1])

    async with staged(app, azurite, tmp_path) as stage:
        stage.before_request = fail_after_the_report
        assert await fire(stage, "monthly") is None
        assert is_down

        stage.restart()
        await stage.wait(DAY)
        await stage.log.export()

        assert (await stage.hotel.cli.json("status"))["groups"] == []
