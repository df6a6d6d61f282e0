"""An `upsert` without a read keeps an entity's marker, and costs a read only where there can be one."""

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Create, Duplicate, EntityAsMarker, Processed, State
from shared.testing import Harness
from tests.support.consumers import latest_state_consumer
from tests.support.counter import Bench, delivery, kinds, many, parse


def lockers():
    app = IdempotentApp(database="sites", strict=True)
    sites = app.container("sites", partition_key="/site")

    @app.on_queue("rentals", container=sites, partition="site", entity_id="id", cache_size=0)
    async def rent(message: dict, work):
        work.create(message)

    @app.on_queue("repairs", container=sites, partition="site")
    async def repair(message: dict, work):
        for id in ("7", *message["also"]):
            work.upsert({"id": id, "state": "repaired"})

    @app.on_queue("releases", container=sites, partition="site")
    async def release(message: dict, work):
        if await work.get("7"):
            work.delete("7")

    return Harness(app)


@pytest.mark.parametrize("also", [[], ["8", "9"]])
@pytest.mark.parametrize("queues", [["repairs", "releases"], ["releases", "repairs"]])
async def test_an_upsert_keeps_the_marker_of_an_entity_or_its_tombstone(queues, also):
    harness = lockers()
    await harness.send("rentals", {"site": "s", "id": "7", "user": "ada"}, message_id="m1")
    for queue in queues:
        assert isinstance(await harness.send(queue, {"site": "s", "also": also}), Processed)
        assert isinstance(await harness.redeliver("m1"), Duplicate)
    ids = ["7"] * (queues[-1] == "repairs") + also
    assert await harness.documents("sites") == [{"id": id, "site": "s", "state": "repaired"} for id in ids]


async def overwrite(message, work):
    work.upsert({"id": "e", **message})


async def test_an_upsert_keeps_the_marker_of_an_entity_that_appears_before_its_commit():
    bench = Bench(handler=overwrite)
    creating = bench.consumer(name="create", placement=EntityAsMarker(lambda _: "e"))
    bench.store.on_commit = [lambda: creating.consume(delivery())]
    assert isinstance(await bench.consumer(entity_markers=True).consume(delivery({"amount": 6})), Processed)
    assert isinstance(await creating.consume(delivery()), Duplicate)
    assert (await bench.memory.read("1", "e")).body["amount"] == 6


@pytest.mark.parametrize(("entity_markers", "calls"), [(False, ["commit"]), (True, ["read", "commit"])])
async def test_only_a_store_with_entity_markers_is_read(entity_markers, calls):
    bench = Bench(handler=overwrite)
    assert kinds(await bench.consumer(entity_markers=entity_markers).consume_all(many(3))) == [Processed] * 3
    assert bench.store.calls == calls


async def test_a_latest_state_keeps_the_marker_of_the_entity_that_it_overwrites():
    bench = Bench(EntityAsMarker(lambda _: "e"), overwrite)
    await bench.consumer().consume(delivery({"version": 1}))
    latest = latest_state_consumer(
        name="latest",
        parse=parse,
        partition=lambda _: "1",
        state=lambda message: State({"id": "e"}, message["version"]),
        store=bench.store,
    )
    for version in (2, 3):
        assert await latest.consume_all([delivery({"version": version})]) == [Processed(None)]
        assert isinstance(await bench.consumer().consume(delivery({"version": 1})), Duplicate)


async def test_a_handlers_document_with_the_outbox_prefix_is_stored_as_written():
    app = IdempotentApp(database="mail", strict=True)
    folders, sent = app.container("folders", partition_key="/user"), app.queue("sent")

    @app.on_queue("drafts", container=folders, partition="user", publishes=[sent])
    async def save(message: dict, work):
        work.upsert(message)

    harness, draft = Harness(app), {"id": "outbox-1", "user": "ada", "sequence": 7}
    await harness.send("drafts", draft)
    assert await harness.documents("folders") == [draft]


@pytest.mark.parametrize("reads_first", [False, True])
async def test_an_upsert_does_not_replace_a_version_counter(reads_first):
    id = "version-" + "a" * 40

    async def handler(message, work):
        if reads_first:
            await work.get(id)
        work.upsert({"id": id, "text": "Hello"})

    bench = Bench(handler=handler)
    await bench.memory.commit("1", [Create(id, {"type": "version", "consumer": "plans", "version": 7})])

    assert "belongs to the library" in (await bench.consumer().consume(delivery())).description
    assert (await bench.memory.read("1", id)).body["version"] == 7
