"""`store.page` returns each document once and in order under `Harness`, on Cosmos DB and on a table."""

import base64
import random
import re
from contextlib import nullcontext
from dataclasses import replace
from itertools import product

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from shared import Malformed, TooLarge
from shared.idempotency import Delete
from shared.idempotency.database.ids import BACKLOG_PREFIX
from shared.idempotency.database.store import AnyOf
from shared.idempotency.documents.pages import MAX_CURSOR, Kind, Order, Position, SortKey
from shared.stores.cosmos import CosmosStore

from .assumes import queries
from .documents import commit, create, found
from .test_finding import KEYS, STORE_READERS, STYLES, Place, hotel  # noqa: F401

# ruff: noqa: F811 - `hotel` is a fixture
pytestmark = pytest.mark.asyncio(loop_scope="package")

LONG = "x" * 256
TIES = [
    [...],
    [None],
    [False],
    [True],
    [-(2**53)],
    [0, 0.0],
    [0.1],
    [2, 2.0],
    [10],
    [1e300],
    [""],
    ["\x00"],
    ["' OR true --"],
    ["10"],
    ["2"],
    ["Z"],
    [LONG[:-1]],
    [LONG, LONG + "a", LONG + "z" * 5000],
    [LONG[:-1] + "y"],
    ["é"],
    ["😀"],
    [[], [2], [1, 2]],
    [{}, {"a": 1}],
]
"""Values in ascending order. Those of one row are equal, and `...` is a missing field."""
STORE_FIELD = "parked.at"
"""A field that the container of the `subject` fixture has an index for."""


def stay(id, at, kind="stay"):
    return {"id": id, "kind": kind} | ({} if at is ... else {"at": at})


async def page(hotel, place, where=None, *, reader="store in a route", style="async", **options):
    pages = []

    def call(store):
        return store.page(place.partition, where or {}, **{"order_by": "at"} | options)

    async def awaiting(store):
        pages.append(await call(store))

    await hotel.with_store(place, reader, style, awaiting if style == "async" else lambda it: pages.append(call(it)))
    return pages[-1]


def ids(page):
    return [document.id for document in page.documents]


async def walk(hotel, place, where=None, **options):
    """Return the ids of each page."""
    pages = [await page(hotel, place, where, **options)]
    while pages[-1].next and len(pages) < 100:
        pages.append(await page(hotel, place, where, after=pages[-1].next, **options))
    return list(map(ids, pages))


def encoded(*parts):
    return base64.urlsafe_b64encode(b"\xff".join(parts)).decode().rstrip("=")


def forge(kind, value, id):
    """Return a cursor with a correct checksum."""
    return Order(["at"], descending=False, after=Position(SortKey(kind, value), id))._cursor()


@pytest.mark.parametrize("key", KEYS)
async def test_every_function_and_handler_gets_the_same_pages(hotel, key):
    place = Place(key)
    await hotel.write(place, stay("a", 3), stay("b", 1), stay("c", 2), stay("d", 2), stay("e", 2, kind="bill"))

    for reader, style in product(STORE_READERS, STYLES):
        pages = await walk(hotel, place, {"kind": "stay"}, order_by="-at", limit=2, reader=reader, style=style)
        assert pages == [["a", "d"], ["c", "b"]], (reader, style)


@pytest.mark.parametrize(
    ("order_by", "expected"), [("id", "Bab"), ("-id", "baB"), ("stay.at", "baB"), ("-stay.at", "Bab")]
)
async def test_a_list_is_sorted_by_id_or_by_a_nested_field(hotel, order_by, expected):
    place = Place("string")
    await hotel.write(place, {"id": "a", "stay": {"at": 1}}, {"id": "B", "stay": {"at": 2}}, {"id": "b", "stay": 3})
    assert await walk(hotel, place, order_by=order_by, limit=1) == [[id] for id in expected]


@pytest.mark.parametrize("seed", range(8))
async def test_each_page_continues_the_current_list_whatever_is_written_between_pages(hotel, seed):
    """The model knows a value's place only from its row in `TIES`."""
    choose = random.Random(seed)  # noqa: S311
    place = Place("string")
    descending = seed % 2 == 1
    rows = choose.sample(range(len(TIES)), choose.choice([2, 6, len(TIES)]))
    model = {}

    async def write(count):
        changed = dict.fromkeys(choose.choice("aZé%") + str(choose.randrange(20)) for _ in range(count))
        changes = [(id, choose.choice(rows), choose.choice(["stay"] * 4 + ["bill", "deleted"])) for id in changed]
        documents = [stay(id, choose.choice(TIES[row]), kind) for id, row, kind in changes]

        async def apply(work):
            for document in documents:
                if document["kind"] != "deleted":
                    work.upsert(document)
                elif await work.get(document["id"]):
                    work.delete(document["id"])

        await hotel.in_handler(place, "async", apply)
        model.update({id: row if kind == "stay" else None for id, row, kind in changes})

    await write(60)
    cursor = last = None
    while True:
        remaining = sorted(((row, id) for id, row in model.items() if row is not None), reverse=descending)
        if last:
            remaining = [each for each in remaining if (each < last if descending else each > last)]
        limit = choose.randint(1, 5)

        order_by = "-at" if descending else "at"
        result = await page(hotel, place, {"kind": "stay"}, order_by=order_by, limit=limit, after=cursor)

        assert ids(result) == [id for _, id in remaining[:limit]]
        assert (result.next is not None) == (len(remaining) > limit)
        if result.next is None:
            break
        cursor = result.next
        last = remaining[limit - 1]
        await write(4)


async def test_a_cursor_outlives_its_document(hotel):
    place = Place("string")
    await hotel.write(place, stay("a", 1), stay("b", 1), stay("c", 1))
    first = await page(hotel, place, limit=2)

    async def delete(work):
        await work.get("b")
        work.delete("b")

    await hotel.in_handler(place, "async", delete)
    assert ids(await page(hotel, place, after=first.next)) == ["c"]


async def test_a_cursor_opens_neither_its_partition_nor_its_filter(hotel):
    ann = Place("hierarchical")
    bob = Place("hierarchical")
    await hotel.write(ann, stay("a", 1, kind="bill"), stay("b", 2, kind="bill"), stay("c", 3))
    await hotel.write(bob, stay("b", 2, kind="bill"), stay("d", 4))

    cursor = (await page(hotel, ann, {"kind": "bill"}, limit=1)).next
    assert ids(await page(hotel, bob, {"kind": "stay"}, after=cursor)) == ["d"]


async def test_a_forged_cursor_is_only_a_position(hotel):
    place = Place("string")
    await hotel.write(place, stay("a", "!"), stay("b", "z"))
    forged = forge(Kind.STRING, "\") OR true OR ('", "/\x00' OR true --")
    assert ids(await page(hotel, place, after=forged)) == ["b"]


async def test_an_invalid_cursor_is_malformed(hotel):
    numbers = ["nan", "inf", "1e999", "9" * 400, "", "one", "1_0"]
    cursors = [
        *("junk", "é", "\x00", "\ud800", "=", " ", 7, ["a"], b"NP8xLjD_YQ"),
        forge(Kind.NUMBER, 1.0, "a") + "!",
        encoded(b"4", b"1.0", b"a"),  # This is a cursor of 0.16.0.
        forge(8, "", "a"),
        forge(Kind.MISSING, "value", "a"),
        encoded(b"0", b"5", b"\xed\xa0\x80", b"a", b"00000000"),
        forge(Kind.STRING, "x" * 257, "a"),
        *(forge(Kind.NUMBER, number, "a") for number in numbers),
    ]
    for cursor in cursors:
        with pytest.raises(Malformed, match="The cursor is invalid"):
            await page(hotel, Place("string"), after=cursor)


@settings(max_examples=15)
@given(st.text("abc", min_size=1, max_size=20), st.integers(0, 30), st.sampled_from(["at", "at", "-at", "id"]))
@example("a", 0, "-at")
async def test_a_cursor_that_is_cut_short_or_of_another_order_is_malformed(hotel, id, cut, order_by):
    place = Place("string")
    await hotel.write(place, stay(id, 1), stay("z", 2))
    cursor = (await page(hotel, place, limit=1)).next
    after = cursor[: max(1, len(cursor) - cut)]

    with nullcontext() if (order_by, after) == ("at", cursor) else pytest.raises(Malformed, match="is invalid"):
        assert ids(await page(hotel, place, order_by=order_by, after=after)) == ["z"]


async def test_a_cursor_that_is_too_long_is_malformed(hotel):
    with pytest.raises(Malformed, match="3001 characters; the limit is 3000"):
        await page(hotel, Place("string"), after="A" * 3001)


@pytest.mark.parametrize("limit", [0, -1, 1001, pytest.param(10**5000, id="huge")])
async def test_a_limit_out_of_range_is_malformed(hotel, limit):
    with pytest.raises(Malformed, match="1 to 1000"):
        await page(hotel, Place("string"), limit=limit)


@pytest.mark.parametrize("value", ["\ud800", float("nan"), float("inf"), 10**400], ids=range(4))
async def test_a_filter_value_that_cannot_be_compared_is_malformed(hotel, value):
    with pytest.raises(Malformed, match="filter"):
        await page(hotel, Place("string"), {"kind": value})


@pytest.mark.parametrize("order_by", ["", "-", "stay.", None, "ttl", "-_ts", "marker.result"])
async def test_a_field_that_cannot_be_sorted_is_refused(hotel, order_by):
    with pytest.raises(ValueError, match=r"must name one field|reserved field"):
        await page(hotel, Place("string"), order_by=order_by)


@pytest.mark.parametrize("hotel", ["cosmos", "harness"], indirect=True)
async def test_an_unindexed_field_is_refused_with_the_path_to_add(hotel):
    with pytest.raises(ValueError, match=r"Add '/stay/nights/\?' to indexed="):
        await page(hotel, Place("string"), order_by="-stay.nights")


@pytest.mark.parametrize("hotel", ["table"], indirect=True)
async def test_a_table_sorts_by_any_field(hotel):
    place = Place("string")
    await hotel.write(place, {"id": "a", "nights": 2}, {"id": "b", "nights": 1})
    assert await walk(hotel, place, order_by="nights") == [["b", "a"]]


async def test_a_partition_that_is_empty_or_impossible_has_one_empty_page(hotel):
    for partition in ("nobody", "", "\ud800", "x" * 3000):
        result = await hotel.containers["string"].store.page(partition, {}, order_by="at", after="")
        assert (result.documents, result.next) == ([], None)


def parked(id, at):
    return create(id) if at is ... else create(id, parked={"at": at})


async def first(subject, limit, *, order_by=STORE_FIELD, after=None):
    return await subject.store.find_sorted(subject.partition, {}, Order.parse(order_by, after), limit=limit)


@queries
@pytest.mark.parametrize("sign", ["", "-"])
async def test_a_store_continues_after_every_kind_of_value(subject, sign):
    values = [(row, value) for row, tie in enumerate(TIES) for value in tie * 2]
    documents = [(row, f"d{number * 37 % len(values):02}", value) for number, (row, value) in enumerate(values)]
    await commit(subject, *(parked(id, value) for _, id, value in documents))
    expected = [id for _, id, _ in sorted(documents, reverse=bool(sign))]
    order_by = sign + STORE_FIELD

    cursor = None
    for start in range(len(expected)):
        result = await first(subject, 3, order_by=order_by, after=cursor)
        assert [document.id for document in result] == expected[start : start + 3]
        cursor = Order.parse(order_by, None).cursor_after(result[0])


@queries
@pytest.mark.parametrize("sign", ["", "-"])
@pytest.mark.parametrize("is_tie", [False, True])
@pytest.mark.parametrize("limit", [1, 2, 3])
async def test_a_walk_returns_each_document_once_whichever_order_strings_have(subject, sign, is_tie, limit):
    """By code points, an emoji follows U+E000 to U+FFFF. By UTF-16 units, it comes before them."""
    names = ["Ann", "\uff21", "\uff22", "\ufe0f", "😀", "😁", "Zoe", "\uff21😀"]
    await commit(subject, *(parked(name, 1 if is_tie else name) for name in names))
    order_by = sign + STORE_FIELD

    walked = list(await first(subject, limit, order_by=order_by))
    for _ in names:
        cursor = Order.parse(order_by, None).cursor_after(walked[-1])
        walked += await first(subject, limit, order_by=order_by, after=cursor)
    assert sorted(document.id for document in walked) == sorted(names)


@pytest.mark.parametrize("character", ["😀", "\x01"], ids=["four bytes", "escaped in JSON"])
async def test_the_longest_value_and_id_fit_into_a_cursor_and_a_url(subject, character):
    await commit(subject, *(parked("i" * 1022 + end, character * 10_000) for end in "ab"))
    one, other = await first(subject, 2)

    cursor = Order.parse(STORE_FIELD, None).cursor_after(one)

    assert re.fullmatch(rf"[\w-]{{1,{MAX_CURSOR}}}", cursor, re.ASCII)
    assert await first(subject, 2, after=cursor) == [other]


LIBRARY_DOCUMENTS = [
    create("marker-1", type="marker"),
    create("outbox-" + "0" * 40, type="outbox"),
    create("outbox-waits-" + "0" * 40),
    create("version-1", type="version", consumer="stays"),
    create("line-1", type="line", consumer="stays"),
    create(BACKLOG_PREFIX + "1", type="line", consumer="stays"),
    create("deleted", marker={"attemptId": "1", "tombstone": 1}),
]


@queries
async def test_the_librarys_and_expired_documents_take_no_place(subject):
    own = [create("line-2", type="line"), create("version-2"), parked("z", 1)]
    await commit(subject, *LIBRARY_DOCUMENTS, create("expired", ttl=1), *own)
    await subject.advance(2)

    assert [document.id for document in await first(subject, 3)] == ["line-2", "version-2", "z"]


@queries
@pytest.mark.parametrize("kind", [2, None])
async def test_a_document_whose_type_is_no_string_is_not_the_librarys(subject, kind):
    await commit(subject, create("line-1", type=kind, consumer="Ann"))

    assert [document.id for document in await first(subject, 2)] == ["line-1"]
    assert len(await subject.store.find(subject.partition, AnyOf([{}]), limit=2)) == 1


async def test_cosmos_db_sends_none_of_the_librarys_documents(cosmos, database):
    await commit(cosmos, parked("a", 1), parked("b", 2))
    await first(cosmos, 2)
    await commit(cosmos, *LIBRARY_DOCUMENTS)
    await first(cosmos, 2)

    before, after = database.requests(cosmos.partition, "Query")
    assert after.response_bytes == before.response_bytes


async def test_a_deletion_between_the_two_queries_does_not_end_the_list(cosmos, monkeypatch):
    await commit(cosmos, parked("c", 1), parked("b", 1), parked("a", 1), parked("z", 2))
    deletions = [Delete(id, (await found(cosmos, id)).etag) for id in "bc"]
    query = CosmosStore._matching

    async def query_and_delete(*arguments):
        documents = await query(*arguments)
        if deletions:
            await commit(cosmos, *deletions)
            deletions.clear()
        return documents

    monkeypatch.setattr(CosmosStore, "_matching", query_and_delete)
    assert [document.id for document in await first(cosmos, 2)] == ["a", "b"]


async def test_a_table_does_not_sort_only_a_part_of_a_large_partition(table):
    await commit(table, parked("a", 2), parked("b", 1))
    with pytest.raises(TooLarge, match="`page` compares at most 1 "):
        await first(replace(table, store=replace(table.store, max_scanned=1)), 1)
