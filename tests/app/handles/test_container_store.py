"""Tests what `container.store` returns in a handler."""

import pytest

from shared import Reason
from shared.app import IdempotentApp
from shared.testing import Harness


def library():
    app = IdempotentApp(database="library")
    loans = app.container("loans", partition_key="/member")

    @app.on_queue("lend", container=loans, partition="member", entity_id="loan")
    async def lend(message: dict, work):
        work.create({"id": message["loan"], "book": "Emma"})
        return {"pickupCode": "8231"}

    @app.on_queue("async", container=loans, partition="clerk")
    async def awaiting(message: dict, work):
        documents = [await loans.store.read(message.get("member"), "l-1"), *await loans.store.find("ann", {}, limit=5)]
        return [document.body for document in documents]

    @app.on_queue("def", container=loans, partition="clerk")
    def blocking(message: dict, work):
        documents = [loans.store.read(message.get("member"), "l-1"), *loans.store.find("ann", {}, limit=5)]
        return [document.body for document in documents]

    @app.on_queue("page", container=loans, partition="clerk")
    async def paging(message: dict, work):
        page = await loans.store.page("ann", {}, order_by="id", after=message.get("after"))
        return [document.body for document in page.documents]

    return Harness(app)


@pytest.mark.parametrize("queue", ["async", "def"])
async def test_a_read_hides_the_marker_of_an_entity(queue):
    harness = library()
    await harness.send("lend", {"member": "ann", "loan": "l-1"})

    outcome = await harness.send(queue, {"clerk": "bob", "member": "ann"})
    assert outcome.result == [{"id": "l-1", "book": "Emma", "member": "ann"}] * 2


async def test_a_page_hides_the_marker_of_an_entity():
    harness = library()
    await harness.send("lend", {"member": "ann", "loan": "l-1"})

    outcome = await harness.send("page", {"clerk": "bob"})
    assert outcome.result == [{"id": "l-1", "book": "Emma", "member": "ann"}]


@pytest.mark.parametrize("limit", [0, 2.5, True])
async def test_a_limit_that_is_no_positive_integer_is_refused(limit):
    app = IdempotentApp(database="library")
    loans = app.container("loans", partition_key="/member")

    with Harness(app), pytest.raises(ValueError, match="must be 1 or more"):
        await loans.store.find("ann", {}, limit=limit)


async def test_an_invalid_cursor_rejects_the_message():
    outcome = await library().send("page", {"clerk": "bob", "after": "junk"})
    assert outcome.reason is Reason.MALFORMED


@pytest.mark.parametrize("queue", ["async", "def"])
@pytest.mark.parametrize("member", [None, ""])
async def test_a_missing_partition_rejects_the_message(queue, member):
    outcome = await library().send(queue, {"clerk": "bob", "member": member})
    assert outcome.reason is Reason.FAILED
