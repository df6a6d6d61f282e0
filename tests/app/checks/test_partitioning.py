"""Tests how the decorators handle nested, numeric and hierarchical partition keys."""

from uuid import UUID

import pytest
from pydantic import BaseModel

from shared.app import Adapters, DeclarationError, IdempotentApp, Runtime
from shared.idempotency import Duplicate, Processed, State
from shared.stores.memory import MemoryStore
from shared.testing import Harness


class Room(BaseModel):
    code: str
    floor: int


async def create(message: Room, work):
    work.create({"id": message.code})


def app_with(key, **options):
    app = IdempotentApp(database="d")
    app.on_queue("q", container=app.container("c", partition_key=key), **options)(create)
    return app


@pytest.mark.parametrize(
    ("key", "options", "fields"),
    [
        ("/hotel/code", {"partition": "code"}, {"hotel": {"code": "a"}}),
        ("/floor:number", {"partition": "floor"}, {"floor": 0}),
        (["/a", "/b:number"], {"partition": ("code", lambda _: 2)}, {"a": "a", "b": 2}),
        (["/a", "/b:number"], {"partition": lambda _: ("a", 2)}, {"a": "a", "b": 2}),
        ("/id", {"partition": "code", "entity_id": "code"}, {}),
    ],
)
async def test_documents_get_the_key_and_the_app_is_healthy(key, options, fields):
    app = app_with(key, **options)
    harness = Harness(app)
    outcomes = [await harness.send("q", {"code": "a", "floor": 0}, message_id="m") for _ in range(2)]
    assert list(map(type, outcomes)) == [Processed, Duplicate]
    assert await harness.documents("c") == [{"id": "a", **fields}]
    assert await Runtime(app, {}, Adapters(store=lambda each: MemoryStore(each.partition_key))).ailment() is None


@pytest.mark.parametrize(
    ("key", "options", "remedy"),
    [
        ("/id", {"partition": "code"}, "Pass entity_id="),
        ("/id", {"partition": "code", "entity_id": "code", "versions": "floor"}, "none of"),
        (["/a", "/id"], {"partition": ("code", "code")}, "only one document"),
        ("/floor", {"partition": "floor"}, '"/floor:number"'),
        (["/a", "/b"], {"partition": "code"}, "one field for each path"),
        ("/consumer/name", {"partition": "code", "versions": "floor"}, "versions= also writes"),
        ("/type", {"partition": "code"}, "reserved"),
        ("/a:int", {"partition": "code"}, ":number"),
    ],
)
def test_a_key_that_cannot_work_is_refused_at_import(key, options, remedy):
    with pytest.raises(DeclarationError, match=remedy):
        app_with(key, **options)


async def test_a_property_with_the_name_of_a_numeric_field_does_not_affect_the_partition():
    harness = Harness(app_with("/floor:number", partition="floor"))

    await harness.send("q", {"code": "a", "floor": 0}, properties={"floor": "ground"})

    assert await harness.documents("c") == [{"id": "a", "floor": 0}]


async def test_a_latest_state_can_have_a_partition_of_its_own():
    app = IdempotentApp(database="d")

    @app.on_event_hub("rooms", container=app.container("c", partition_key="/id"), partition="code", latest_state=True)
    def keep(message: Room) -> State:
        return State({"id": message.code}, message.floor)

    assert isinstance(await Harness(app).send("rooms", {"code": "a", "floor": 1}), Processed)


async def test_a_resource_with_a_numeric_partition_key_requires_a_matching_numeric_id():
    app = IdempotentApp(database="d")
    container = app.container("c", partition_key="/floor:number")
    app.resource("floors/{id}", name="floor", container=container, model=Room, writable=True)
    harness = Harness(app)
    ids = ["7", "8", "x", "7.0"]
    responses = [await harness.request("PUT", f"floors/{id}", {"code": "a", "floor": 7}) for id in ids]
    assert [response.status_code for response in responses] == [201, 400, 404, 404]
    assert await harness.get("c", 7, "7") == {"id": "7", "code": "a", "floor": 7}


async def test_a_queues_partition_function_must_convert_its_value_itself():
    harness = Harness(app_with("/hotel", partition=lambda _: UUID(int=7)))

    with pytest.raises(TypeError, match="must be a str, not UUID"):
        await harness.send("q", {"code": "a", "floor": 0})
