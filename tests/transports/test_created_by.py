"""Tests that every PUT that creates a document runs the `created_by` consumer, also after a deletion."""

import asyncio

import pytest
from pydantic import BaseModel

from shared.app import IdempotentApp
from shared.idempotency import Duplicate, Refused, State
from shared.testing import Harness


class Profile(BaseModel):
    plan: str


def user_id(delivery):
    return delivery.message_id


@pytest.fixture(
    params=[{"entity_id": user_id}, {}, {"renamed_from": "old", "name": "signups"}],
    ids=["entity as marker", "inbox marker", "renamed"],
)
def harness(request):
    app = IdempotentApp(database="accounts", strict=True)
    users, events = app.container("users", partition_key="/userId"), app.topic("user-events")

    @app.on_queue("signups", container=users, partition=user_id, publishes=[events], **request.param)
    async def sign_up(message: dict, work):
        if message["plan"] == "unknown":
            raise Refused("Unknown plan.")
        work.create({"id": message["userId"], "plan": message["plan"], "credits": 10})
        work.publish(events.message(message))

    @app.on_queue("closures", container=users, partition="userId")
    async def close(message: dict, work):
        await work.get(message["userId"])
        work.delete(message["userId"])

    app.resource("users/{id}", name="user", container=users, model=Profile, writable=True, created_by="signups")
    return Harness(app)


async def put(harness, plan):
    return (await harness.request("PUT", "users/u1", {"plan": plan})).status_code


async def close(harness):
    await harness.send("closures", {"userId": "u1"})


async def test_a_put_after_a_deletion_creates_the_document_through_the_handler(harness):
    await harness.send("signups", {"userId": "u1", "plan": "free"}, message_id="u1")
    for plan in ("free", "free", "paid"):
        await close(harness)
        assert (await put(harness, "unknown"), await harness.get("users", "u1", "u1")) == (422, None)
        assert [await put(harness, plan), await put(harness, plan)] == [201, 200]
        assert await harness.get("users", "u1", "u1") == {"id": "u1", "userId": "u1", "plan": plan, "credits": 10}
        assert isinstance(await harness.redeliver("u1"), Duplicate)
    assert len({each.message_id for each in harness.published()}) == len(harness.published()) == 4


async def test_concurrent_puts_after_a_deletion_create_once(harness):
    await put(harness, "free")
    await close(harness)
    assert sorted(await asyncio.gather(put(harness, "paid"), put(harness, "paid"))) == [200, 201]
    assert len(harness.published()) == 2


class VersionedProfile(Profile):
    revision: int


@pytest.fixture
def states():
    """Return a harness in which a latest-state consumer creates the documents."""
    app = IdempotentApp(database="accounts")
    users = app.container("users", partition_key="/userId")

    @app.on_queue("profiles", container=users, partition="userId", latest_state=True)
    def keep(message: dict) -> State:
        return State({"id": message["userId"], **message}, message["revision"])

    @app.on_queue("closures", container=users, partition="userId")
    async def close(message: dict, work):
        await work.get(message["userId"])
        work.delete(message["userId"])

    options = {"model": VersionedProfile, "writable": True, "created_by": "profiles"}
    app.resource("users/{id}", name="user", container=users, **options)
    return Harness(app)


async def put_revision(harness, revision):
    return (await harness.request("PUT", "users/u1", {"plan": "free", "revision": revision})).status_code


@pytest.mark.parametrize(("revision", "status"), [(5, 409), (6, 201)])
async def test_only_a_put_of_a_newer_state_creates_a_deleted_document_again(states, revision, status):
    await put_revision(states, 5)
    await close(states)
    assert await put_revision(states, revision) == status


async def test_concurrent_puts_of_one_state_both_succeed(states):
    assert sorted(await asyncio.gather(put_revision(states, 5), put_revision(states, 5))) == [200, 201]
