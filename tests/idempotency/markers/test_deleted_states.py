"""After a latest state is deleted, only a newer version creates it again."""

import json
from datetime import timedelta

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Delivery, Duplicate, LikelyMistake, Processed, Stale, State
from shared.stores.memory import MemoryStore
from shared.testing import Harness

BIG = 2**60


def shop(kind="container", *, has_entities=False):
    app = IdempotentApp(database="shop")
    people = getattr(app, kind)("people", partition_key="/tenant")
    options = {"container": people, "partition": "tenant"}

    @app.on_event_hub("profiles", latest_state=True, **options)
    def keep(message: dict) -> State:
        return State({"id": "ada", "mail": "ada@example.invalid"} | message["fields"], message["revision"])

    @app.on_queue("erasures", **options)
    async def erase(message: dict, work):
        await work.get("ada")
        work.delete("ada")

    @app.on_queue("registrations", **options, **{"entity_id": "name"} if has_entities else {})
    async def register(message: dict, work):
        work.create({"id": message["name"], "version": 0} | message.get("fields", {}))

    @app.on_queue("reads", **options)
    async def read(message: dict, work):
        stored = await people.store.read("acme", "ada")
        found = await people.store.find("acme", {})
        bodies = [document.body for document in (stored, *found) if document]
        return [*filter(None, [await work.get("ada")]), *await work.find(), *bodies]

    return Harness(app)


def profile(revision, tenant="acme", **fields):
    return {"tenant": tenant, "revision": revision, "fields": fields}


ACME = {"tenant": "acme"}
ADA = ACME | {"name": "ada"}


@pytest.mark.parametrize("kind", ["container", "table"])
@pytest.mark.parametrize("revision", [5, BIG])
async def test_only_a_newer_version_brings_it_back(kind, revision):
    harness = shop(kind)
    await harness.send("profiles", profile(revision))
    await harness.send("erasures", ACME)

    for old in (revision, revision - 1):
        assert isinstance(await harness.send("profiles", profile(old)), Stale)
    assert (await harness.send("reads", ACME)).result == []

    assert isinstance(await harness.send("profiles", profile(revision, "globex")), Processed)
    assert isinstance(await harness.send("profiles", profile(revision + 1)), Processed)
    assert (await harness.get("people", "acme", "ada"))["mail"] == "ada@example.invalid"


async def test_no_read_shows_the_record_of_the_message():
    harness = shop()
    await harness.send("profiles", profile(5))

    expected = {"id": "ada", "tenant": "acme", "mail": "ada@example.invalid", "version": 5}
    assert (await harness.send("reads", ACME)).result == [expected] * 4


async def test_a_state_of_an_earlier_release_stays_deleted():
    harness = shop()
    await harness.seed("people", "acme", {"id": "ada", "version": 5})
    await harness.send("erasures", ACME)
    assert isinstance(await harness.send("profiles", profile(5)), Stale)


@pytest.mark.parametrize("fields", [{}, {"version": "draft"}], ids=str)
async def test_a_document_without_a_numeric_version_leaves_nothing_behind(fields):
    harness = shop()
    await harness.seed("people", "acme", {"id": "ada", **fields})

    assert isinstance(await harness.send("erasures", ACME), Processed)
    assert await harness._sandbox.stores["people"].memory.read("acme", "ada") is None


async def test_a_state_stays_deleted_if_another_app_deletes_it():
    store = MemoryStore("tenant")
    message = Delivery(source="changes", message_id="m", body=json.dumps(profile(5)).encode())

    def keep(message: dict) -> State:
        return State({"id": "ada"}, message["revision"])

    async def erase(message: dict, work):
        await work.get("ada")
        work.delete("ada")

    async def send_to_new_app(trigger, handler, **options):
        app = IdempotentApp(database="shop")
        people = app.container("people", partition_key="/tenant")
        getattr(app, trigger)("changes", container=people, partition="tenant", **options)(handler)
        (declared,) = Runtime(app, {}, Adapters(store=lambda _: store)).consumers.values()
        return await declared.consumer.consume(message)

    await send_to_new_app("on_event_hub", keep, latest_state=True)
    assert isinstance(await send_to_new_app("on_queue", erase), Processed)
    assert isinstance(await send_to_new_app("on_event_hub", keep, latest_state=True), Stale)


@pytest.mark.parametrize(("days_apart", "outcome"), [(20, Stale), (28, Processed)])
async def test_the_version_is_kept_for_the_retention_after_the_last_copy(days_apart, outcome):
    harness = shop()
    await harness.send("profiles", profile(5))
    await harness.send("erasures", ACME)

    for days in (20, 20, days_apart):
        await harness.advance(timedelta(days=days))
        last = await harness.send("profiles", profile(5))
    assert type(last) is outcome


@pytest.mark.parametrize(("has_entities", "fields"), [(False, {"ttl": 60}), (True, {})])
async def test_a_handler_can_use_the_id_again(has_entities, fields):
    harness = shop(has_entities=has_entities)
    await harness.send("profiles", profile(5))
    await harness.send("erasures", ACME)

    assert isinstance(await harness.send("registrations", ADA | {"fields": fields}), Processed)
    assert await harness.get("people", "acme", "ada") == {"id": "ada", "tenant": "acme", "version": 0} | fields


async def test_an_entity_keeps_both_its_marker_and_its_version():
    harness = shop(has_entities=True)
    await harness.send("registrations", ADA, message_id="r1")
    await harness.send("profiles", profile(5))
    await harness.send("erasures", ACME)
    assert isinstance(await harness.send("profiles", profile(5)), Stale)

    await harness.send("profiles", profile(6))
    await harness.advance(timedelta(days=60))
    assert (await harness.get("people", "acme", "ada"))["version"] == 6
    assert isinstance(await harness.send("registrations", ADA, message_id="r1"), Duplicate)


async def test_a_state_with_the_version_of_an_entity_that_no_state_has_replaced_is_stale():
    harness = shop(has_entities=True)
    await harness.send("registrations", ADA)
    assert isinstance(await harness.send("profiles", profile(0)), Stale)


async def test_a_copy_does_not_extend_the_life_of_a_state():
    harness = shop()
    for _ in range(2):
        await harness.send("profiles", profile(5, ttl=60))
        await harness.advance(timedelta(seconds=40))
    assert await harness.get("people", "acme", "ada") is None


async def test_a_short_lived_state_cannot_take_over_an_entitys_marker():
    harness = shop(has_entities=True)
    await harness.send("registrations", ADA)
    with pytest.raises(LikelyMistake, match="Raise the ttl"):
        await harness.send("profiles", profile(5, ttl=60))
