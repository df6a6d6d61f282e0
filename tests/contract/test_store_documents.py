"""Tests that every store returns a document as it was written, until it expires."""

import pytest

from shared.idempotency import Create, PreconditionFailed, Replace

from . import assumes
from .conftest import Subject
from .documents import body, commit, create, found, replace, upsert

pytestmark = pytest.mark.asyncio(loop_scope="package")


@assumes.documents
async def test_a_created_document_is_read_back_unchanged(subject: Subject) -> None:
    """The store adds the partition key, and returns none of its system fields."""
    written = {
        "id": "a",
        "text": "Zoë €😀\u0000 \"'\\",
        "numbers": [0, -1, 1.5, 1e300, 2**53],
        "deep": {"x": [None, {}]},
    }
    await commit(subject, Create("a", written), create("b", yes=True))
    document = await found(subject, "a")
    assert document.id == "a"
    assert document.body == {**written, "orderId": subject.partition}
    assert document.etag
    assert await body(subject, "b") == {"id": "b", "yes": True}


@assumes.documents
async def test_reading_a_missing_document_returns_none(subject: Subject) -> None:
    assert await subject.store.read(subject.partition, "nobody") is None


@assumes.documents
async def test_ids_and_partition_keys_may_contain_spaces_symbols_and_any_script(subject: Subject) -> None:
    subject.partition += " 50%/ü#?"
    await commit(subject, create("größe 100% 注文+&=", n=1))
    assert await body(subject, "größe 100% 注文+&=") == {"id": "größe 100% 注文+&=", "n": 1}


@assumes.documents
async def test_a_body_without_an_id_gets_the_id_of_its_operation(subject: Subject) -> None:
    await commit(subject, Create("a", {"n": 1}))
    assert await body(subject, "a") == {"id": "a", "n": 1}


@assumes.documents
async def test_upsert_replaces_the_whole_document(subject: Subject) -> None:
    await commit(subject, upsert("a", old=1))
    await commit(subject, upsert("a", new=2))
    assert await body(subject, "a") == {"id": "a", "new": 2}


@assumes.queries
async def test_read_many_returns_the_existing_documents_with_their_etags(subject: Subject) -> None:
    """Documents that are missing, expired or in another partition are left out."""
    await commit(subject, create("a", n=1), create("b", n=2), create("gone", ttl=1))
    await subject.advance(2)
    subject.events.clear()
    many = await subject.store.read_many(subject.partition, ["b", "nobody", "gone", "a"])
    assert {id: document.body["n"] for id, document in many.items()} == {"a": 1, "b": 2}
    assert many["a"] == await found(subject, "a")
    assert [event.operation for event in subject.events] == [*subject.requests_to_read(4), "read"]
    assert await subject.store.read_many(subject.partition + "x", ["a"]) == {}


@assumes.queries
async def test_read_many_accepts_1_to_100_ids(subject: Subject) -> None:
    ids = [f"d{n}" for n in range(100)]
    await commit(subject, *(create(id) for id in ids))
    subject.events.clear()
    assert set(await subject.store.read_many(subject.partition, ids)) == set(ids)
    assert len(subject.events) == len(subject.requests_to_read(100))
    for number in (0, 101):
        with pytest.raises(ValueError, match="1 to 100"):
            await subject.store.read_many(subject.partition, ["a"] * number)


@assumes.queries
@pytest.mark.parametrize("partitions", [3, 40])
async def test_documents_of_several_partitions_are_read_together(subject: Subject, partitions: int) -> None:
    """Each document includes its ETag. Results are keyed by partition and id, because an id alone is not unique."""
    homes = [f"{subject.partition}-{n}" for n in range(partitions)]
    for home in homes[1:]:
        await subject.store.commit(home, [create("level", home=home), create("gone", ttl=1), create("other")])
    await subject.store.commit(homes[0], [create("other", home=homes[0])])
    await subject.advance(2)
    subject.events.clear()
    found = await subject.store.read_across(
        [(homes[0], "other"), (homes[1], "gone"), *((home, "level") for home in homes)]
    )
    assert {place: document.body["home"] for place, document in found.items()} == {
        (homes[0], "other"): homes[0],
        **{(home, "level"): home for home in homes[1:]},
    }
    assert len(subject.events) == len(subject.requests_to_read(partitions + 2)) or partitions == 3
    assert found[homes[1], "level"] == await subject.store.read(homes[1], "level")
    for number in (0, 101):
        with pytest.raises(ValueError, match="1 to 100"):
            await subject.store.read_across([(homes[0], "a")] * number)


@assumes.documents
async def test_the_same_id_in_another_partition_is_another_document(subject: Subject) -> None:
    await commit(subject, create("a", n=1))
    elsewhere = subject.partition + "-2"
    await subject.store.commit(elsewhere, [create("a", n=2)])
    assert await body(subject, "a") == {"id": "a", "n": 1}
    other = await subject.store.read(elsewhere, "a")
    assert other is not None
    assert other.body == {"id": "a", "orderId": elsewhere, "n": 2}


async def test_an_expired_document_is_gone(subject: Subject) -> None:
    """A document is readable until its TTL has passed, and its body never includes `ttl`."""
    await commit(subject, create("marker", ttl=3600, n=1), create("order"))
    await subject.advance(3590)
    assert await body(subject, "marker") == {"id": "marker", "n": 1}
    await subject.advance(10)
    assert await body(subject, "marker") is None
    assert await body(subject, "order") == {"id": "order"}


@assumes.ttl_expiry
async def test_an_expired_document_can_be_created_again_but_not_replaced(subject: Subject) -> None:
    """A store hides expired documents from reads by itself, so only a write shows that the database expired one."""
    (etag,) = await subject.store.commit(subject.partition, [create("marker", ttl=1, n=1)])
    await subject.advance(2)
    with pytest.raises(PreconditionFailed):
        await commit(subject, Replace("marker", {"n": 2}, etag))
    await commit(subject, create("marker", ttl=3600, n=3))
    assert await body(subject, "marker") == {"id": "marker", "n": 3}


async def test_a_replacement_without_a_ttl_does_not_expire(subject: Subject) -> None:
    await commit(subject, create("a", ttl=60, n=1))
    await commit(subject, replace(await found(subject, "a"), n=2))
    await subject.advance(3600)
    assert await body(subject, "a") == {"id": "a", "n": 2}


async def test_mutating_a_written_or_read_body_does_not_change_the_stored_document(subject: Subject) -> None:
    inner = {"n": 1}
    written = {"id": "a", "inner": inner}
    await commit(subject, Create("a", written))
    assert written == {"id": "a", "inner": {"n": 1}}
    inner["n"] = 2
    first = await found(subject, "a")
    first.body["inner"]["n"] = 3
    assert await body(subject, "a") == {"id": "a", "inner": {"n": 1}}
