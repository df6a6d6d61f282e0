"""Tests that a deleted entity is absent for app code that reads through `Container.store`."""

from shared.app import IdempotentApp
from shared.idempotency import Duplicate
from shared.testing import Harness


async def test_a_handler_does_not_read_a_tombstone_from_the_containers_store():
    app = IdempotentApp(database="sites", strict=True)
    sites = app.container("sites", partition_key="/site")

    @app.on_queue("rentals", container=sites, partition="site", entity_id="id", cache_size=0)
    async def rent(message: dict, work):
        work.create(message)

    @app.on_queue("releases", container=sites, partition="site")
    async def release(message: dict, work):
        await work.get("7")
        work.delete("7")

    @app.on_queue("counts", container=sites, partition="site")
    async def count(message: dict, work):
        store = sites.store
        return [await store.read("s", "7") is None, len(await store.find("s", {}))]

    harness = Harness(app)
    for id in "78":
        await harness.send("rentals", {"site": "s", "id": id}, message_id=id)
    assert (await harness.send("counts", {"site": "other"})).result == [False, 2]
    await harness.send("releases", {"site": "s"})
    assert (await harness.send("counts", {"site": "other"})).result == [True, 1]
    assert isinstance(await harness.redeliver("7"), Duplicate)
