"""What a handler stages is what is committed: one operation a document, in order."""

import asyncio
from copy import deepcopy

import pytest
from pydantic import BaseModel

from shared.idempotency import Create, Delete, PreconditionFailed, Replace, UnitOfWork, Upsert
from shared.stores.memory import MemoryStore
from tests.support.faulty_store import FaultyStore


@pytest.fixture
async def store() -> MemoryStore:
    """A store that holds one document, "a"."""
    store = MemoryStore(partition_property="p")
    await store.commit("1", [Create("a", {"id": "a", "n": 1})])
    return store


def work_on(store: MemoryStore) -> UnitOfWork:
    return UnitOfWork(store, "1")


async def test_staged_writes_are_seen_by_the_handler_that_staged_them(store):
    """Reading after staging shows what will be, the partition included, and nothing is written before the commit."""
    work = work_on(store)
    work.create({"id": "b", "n": 2})
    staged = await work.get("b")
    assert await store.read("1", "b") is None
    await store.commit("1", work.operations)
    assert staged == (await store.read("1", "b")).body == {"id": "b", "n": 2, "p": "1"}


async def test_a_read_document_is_the_handlers_to_change(store):
    """Changing what `get` returned changes nothing until it is staged."""
    work = work_on(store)
    document = await work.get("a")
    document["n"] = 5
    assert (await work.get("a"))["n"] == 1


async def test_what_is_staged_stays_as_it_was_staged(store):
    """Changing a document after staging it, or what `get` returned of it, changes nothing that is committed."""
    work = work_on(store)
    document = {"id": "b", "lines": [1]}
    work.create(document)
    document["lines"].append(2)
    (await work.get("b"))["lines"].append(3)
    assert work.operations == [Create("b", {"id": "b", "lines": [1]})]


async def test_replacing_and_deleting_carry_the_version_that_was_read(store):
    """The etag of the read goes into the operation, so that somebody else's change is noticed."""
    etag = (await store.read("1", "a")).etag
    work = work_on(store)
    document = await work.get("a")
    work.replace(document | {"n": 2})
    assert [type(o) for o in work.operations] == [Replace]
    assert work.operations[0].etag == etag
    work.delete("a")
    assert work.operations == [Delete("a", etag)]


async def test_a_document_that_was_not_read_cannot_be_replaced_or_deleted(store):
    """Blind overwriting has its own name, upsert."""
    work = work_on(store)
    with pytest.raises(LookupError, match="get it before"):
        work.replace({"id": "a"})
    with pytest.raises(LookupError, match="get it before"):
        work.delete("a")


STEPS = {
    "create": lambda work: work.create({"id": "a", "step": "create"}),
    "upsert": lambda work: work.upsert({"id": "a", "step": "upsert"}),
    "replace": lambda work: work.replace({"id": "a", "step": "replace"}),
    "delete": lambda work: work.delete("a"),
}


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("create", "replace", Create),
        ("create", "upsert", Create),
        ("create", "delete", (Create, Delete)),
        ("upsert", "upsert", Replace),
        ("upsert", "replace", Replace),
        ("replace", "replace", Replace),
        ("replace", "upsert", Replace),
        ("replace", "delete", Delete),
        ("delete", "create", Replace),
        ("delete", "upsert", Replace),
        ("create", "create", ValueError),
        ("upsert", "create", ValueError),
        ("upsert", "delete", Delete),
        ("replace", "create", ValueError),
        ("delete", "replace", ValueError),
        ("delete", "delete", ValueError),
    ],
)
async def test_two_stagings_of_one_document_become_one_operation(store, first, second, expected):
    """What the two mean together is staged; what they cannot mean is refused."""
    work = work_on(store)
    await work.get("a")
    STEPS[first](work)
    if expected is ValueError:
        with pytest.raises(ValueError, match="staged"):
            STEPS[second](work)
        return
    STEPS[second](work)
    expected = expected if isinstance(expected, tuple) else (expected,)
    assert tuple(type(operation) for operation in work.operations) == expected
    if expected[-1] is not Delete:
        assert work.operations[0].body["step"] == second


@pytest.mark.parametrize("third", ["create", "upsert"])
async def test_what_came_and_went_can_come_again(store, third):
    """Created, removed, written anew: one create, which finds out what was there."""
    work = work_on(store)
    STEPS["create"](work)
    STEPS["delete"](work)
    assert await work.get("a") is None
    for refused in ("replace", "delete"):
        with pytest.raises(ValueError, match="staged"):
            STEPS[refused](work)
    STEPS[third](work)
    assert work.operations == [Create("a", {"id": "a", "step": third})]


async def test_two_reads_at_once_are_one_version(store):
    """Another writer comes between two reads of one document: what is replaced is the version that was returned."""
    slow, gate = FaultyStore(store), asyncio.Event()
    slow.on_read = [gate.wait]
    work = UnitOfWork(slow, "1")
    first = asyncio.create_task(work.get("a"))
    await asyncio.sleep(0)
    newer = await work.get("a")
    await store.commit("1", [Upsert("a", {"id": "a", "n": 100})])
    gate.set()
    assert await first == newer
    work.replace(newer | {"n": newer["n"] + 1})
    with pytest.raises(PreconditionFailed):
        await store.commit("1", work.operations)


async def test_a_new_version_of_a_document_keeps_its_marker(store):
    """Who replaces an entity, or writes over one that was read, does not take away the proof of who created it."""
    await store.commit("1", [Create("e", {"id": "e", "n": 1, "marker": {"key": "k"}})])
    work = work_on(store)
    assert "marker" not in await work.get("e")
    work.replace({"id": "e", "n": 2})
    work.upsert({"id": "e", "n": 3})
    assert work.operations[0].body == {"id": "e", "n": 3, "marker": {"key": "k"}}
    work = work_on(store)
    await work.get("e")
    work.upsert({"id": "e", "n": 4})
    assert work.operations[0].body["marker"] == {"key": "k"}


async def test_a_handler_cannot_write_a_marker(store):
    """The member of that name belongs to the library, in whatever document."""
    for step in ("create", "upsert"):
        with pytest.raises(ValueError, match="belongs to the library"):
            getattr(work_on(store), step)({"id": "b", "marker": 1})


async def test_what_was_deleted_and_made_anew_keeps_its_marker(store):
    """The message that created the first one stays done."""
    await store.commit("1", [Create("e", {"id": "e", "n": 1, "marker": {"key": "k"}})])
    work = work_on(store)
    await work.get("e")
    work.delete("e")
    work.create({"id": "e", "n": 2})
    assert work.operations[0].body == {"id": "e", "n": 2, "marker": {"key": "k"}}


async def test_reading_one_document_twice_asks_once(store):
    """One version for the whole unit of work, whoever writes meanwhile; what is staged for deletion is not there."""
    counting = FaultyStore(store)
    work = UnitOfWork(counting, "1")
    await work.get("a")
    await store.commit("1", [Upsert("a", {"id": "a", "n": 100})])
    assert (await work.get("a"))["n"] == 1
    assert counting.calls == ["read"]
    work.delete("a")
    assert await work.get("a") is None


@pytest.mark.parametrize("id", ["\ud800", "", None, 7, "a/b", "a\\b", "a#b", "a?b", "é" * 128, "marker-x"])
async def test_an_id_that_a_store_cannot_keep_is_refused_before_anything_is_sent(store, id):
    """Characters that create but cannot be read, ids too long, and ids of markers are the handler's fault."""
    with pytest.raises(ValueError, match=r"[Dd]ocument"):
        work_on(store).create({"id": id})


async def test_only_the_ids_that_the_outbox_generates_are_reserved(store):
    work = work_on(store)
    work.create({"id": "outbox-1"})
    assert [each["id"] for each in await work.find({"id": "outbox-1"})] == ["outbox-1"]
    for prefix in ("outbox-", "outbox-waits-"):
        with pytest.raises(ValueError, match="belong to the library"):
            work.create({"id": prefix + "a" * 40})


class Cart(BaseModel, extra="allow"):
    id: str


@pytest.mark.parametrize(
    ("copy", "ttl"),
    [
        (lambda cart: cart | {"id": "order"}, None),
        (lambda cart: {**cart, "id": "order"}, None),
        (lambda cart: dict(cart, id="order"), None),
        (lambda cart: cart.update(id="order") or cart, None),
        (lambda cart: deepcopy(cart) | {"id": "order"}, None),
        (lambda cart: {name: value for name, value in cart.items() if name != "id"} | {"id": "order"}, None),
        (lambda cart: Cart(**cart).model_copy(update={"id": "order"}), None),
        (lambda cart: cart | {"id": "order", "ttl": 900}, 900),
        (lambda cart: cart | {"id": "order", "ttl": cart["ttl"]}, 900),
        (lambda cart: {"id": "order", "ttl": cart.get("ttl")}, 900),
        (lambda cart: {"id": "order", "ttl": cart.pop("ttl")}, 900),
    ],
)
@pytest.mark.parametrize("read", ["get", "find"])
async def test_a_copy_under_another_id_expires_only_if_the_handler_sets_its_ttl(store, read, copy, ttl, caplog):
    await store.commit("1", [Create("cart", {"cents": 5}, ttl=900)])
    work = work_on(store)
    cart = await work.get("cart") if read == "get" else (await work.find({"cents": 5}))[0]
    work.replace(cart)
    work.create(copy(cart))
    await store.commit("1", work.operations)
    assert [(await store.read("1", id)).ttl for id in ("cart", "order")] == [900, ttl]
    assert caplog.messages == []
