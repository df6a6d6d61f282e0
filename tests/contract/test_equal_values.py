"""Values that are equal in Python are equal in `find`, and a list is in the order of its values or is refused."""

from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from itertools import batched, chain

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, create_model

from shared import Malformed
from shared.idempotency import Processed
from shared.idempotency.database.store import AnyOf
from shared.idempotency.documents import value_order
from shared.idempotency.documents.filters import filter_of
from shared.stores import cosmos as cosmos_module
from tests.support.counter import Bench, delivery

from . import assumes
from .documents import commit, create, found
from .test_finding import READERS, STYLES, Place, hotel  # noqa: F401
from .test_pages import ids, page, stay, walk

# ruff: noqa: F811 - `hotel` is a fixture
pytestmark = pytest.mark.asyncio(loop_scope="package")

NINE = datetime(2027, 3, 1, 9, tzinfo=UTC)
ZONES = st.sampled_from([0, 0, 1, -5, 5.75, 14, -12]).map(lambda hours: timezone(timedelta(hours=hours)))
STEPS = [timedelta(microseconds=1), timedelta(milliseconds=250), timedelta(hours=1), timedelta(days=1)]


@st.composite
def times(draw, steps=STEPS):
    return (NINE + draw(st.sampled_from(steps)) * draw(st.integers(0, 3))).astimezone(draw(ZONES))


@st.composite
def decimals(draw, places=(0, 1, 2, 18)):
    number = Decimal(draw(st.sampled_from(["0", "-0", "9.5", "-9.5", "99", "1200", "0.0000001"])))
    scaled = round(number, draw(st.sampled_from(places)))
    return scaled if scaled == number else number


def in_model(id, at):
    return create_model("Stay", id=(str, ...), at=(type(at), ...))(id=id, at=at)


WRITERS = {
    datetime: [
        stay,
        in_model,
        lambda id, at: stay(id, at.isoformat()),  # Early releases wrote this for a dict.
        lambda id, at: stay(id, at.astimezone(UTC).isoformat(timespec="microseconds")),  # Their manual advised this.
        lambda id, at: stay(id, f"{at.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}0Z"),  # .NET writes this.
    ],
    Decimal: [stay, in_model, lambda id, at: in_model(id, at.normalize()), lambda id, at: stay(id, str(at))],
}
"""The ways in which a value reaches a document."""


@settings(max_examples=40)
@given(st.data(), st.sampled_from([times(), decimals()]), st.sampled_from(READERS), st.sampled_from(STYLES))
async def test_find_returns_exactly_the_equal_values(hotel, data, values, reader, style):
    place = Place("string")
    stored = data.draw(st.lists(values, min_size=4, max_size=9))
    wanted = data.draw(values | st.sampled_from(stored))
    writers = st.sampled_from(WRITERS[type(wanted)])
    await hotel.write(place, *(data.draw(writers)(str(number), value) for number, value in enumerate(stored)))

    equal = [str(number) for number, value in enumerate(stored) if value == wanted]
    assert await hotel.find(place, reader, style, {"at": wanted}) == equal


@pytest.mark.parametrize(
    ("wanted", "equal", "different"),
    [
        (NINE.replace(tzinfo=None), ["2027-03-01T09:00:00", "2027-03-01T09:00:00.000"], ["2027-03-01T09:00:00Z"]),
        (NINE, ["2027-03-01T09:00:00.000Z", "2027-03-01T10:00:00+01:00"], ["2027-03-01T09:00:00"]),
        ("2027-03-01T09:00:00Z", ["2027-03-01T09:00:00Z"], ["2027-03-01T09:00:00+00:00"]),
        (datetime.max.replace(tzinfo=UTC), ["9999-12-31T18:59:59.999999-05:00"], []),
    ],
    ids=["without a zone", "with a zone", "a string", "the last time"],
)
async def test_a_time_matches_only_times_of_its_kind(hotel, wanted, equal, different):
    place = Place("string")
    await hotel.write(place, *(stay(text, text) for text in equal + different))
    assert await hotel.find(place, "work.find", "async", {"at": wanted}) == sorted(equal)


class Booking(BaseModel):
    id: str
    at: datetime
    stay: dict[str, datetime]
    is_paid: bool = False


@pytest.mark.parametrize("style", STYLES)
async def test_both_typed_reads_work_in_every_handler(hotel, style):
    place = Place("string")
    booking = Booking(id="b", at=NINE, stay={})
    await hotel.write(place, booking)
    read = []

    def blocking(work):
        read.extend([work.get("b", Booking), work.find({"at": NINE}, Booking)])

    async def awaiting(work):
        read.extend([await work.get("b", Booking), await work.find({"at": NINE}, Booking)])

    await hotel.in_handler(place, style, blocking if style == "def" else awaiting)
    assert read == [booking, [booking]]


@settings(max_examples=10)
@given(times(), st.sampled_from(WRITERS[datetime][2:]), st.booleans())
async def test_a_typed_update_keeps_the_text_of_a_time_unless_that_has_changed(hotel, time, write, moves):
    place = Place("string")
    text = write("b", time)["at"]
    await hotel.write(place, {"id": "b", "at": text, "stay": {"at": text}})

    async def pay(work):
        booking = await work.get("b", Booking)
        booking.is_paid = True
        booking.at += timedelta(hours=moves)
        work.replace(booking)

    await hotel.in_handler(place, "async", pay)
    assert await hotel.find(place, "work.find", "async", {"stay.at": text, "is_paid": True}) == ["b"]
    assert await hotel.find(place, "work.find", "async", {"at": text}) == ([] if moves else ["b"])


@settings(max_examples=40)
@given(
    st.sampled_from([times(), decimals(places=(0, 1, 2))]).flatmap(
        lambda values: st.lists(values, min_size=2, max_size=8)
    ),
    st.integers(1, 8),
    st.sampled_from(["at", "-at"]),
)
async def test_a_list_is_in_the_order_of_its_values_or_is_refused(hotel, stored, limit, order_by):
    assume(isinstance(stored[0], datetime) or any("." in f"{value:f}" for value in stored))  # Others may be codes.
    place = Place("string")
    await hotel.write(place, *(stay(str(number), value) for number, value in enumerate(stored)))
    may_see_only_a_part = isinstance(stored[0], datetime) and len(stored) > limit + 1

    try:
        listed = [int(id) for id in chain(*await walk(hotel, place, order_by=order_by, limit=limit))]
    except ValueError:
        assert may_see_only_a_part
        return

    assert sorted(listed) == list(range(len(stored)))
    values = [stored[number] for number in listed]
    if may_see_only_a_part:  # Two pages can swap times within one second.
        values = [time.replace(microsecond=0) for time in values]
    assert values == sorted(values, reverse=order_by == "-at")


@pytest.mark.parametrize(
    ("texts", "is_refused"),
    [
        (["9.50", "99.00", "1200.00", "1300.00"], True),
        (["1.5", "2.5", "3.5", "4.5"], False),
        (["100", "20", "3", "4"], False),
        (["1.10", "1.9", "1.9a", "2"], False),
        ([f"2027-03-01T{time}" for time in ("10:00:00+02:00", "09:00:00Z", "09:30:00Z", "11:00:00Z")], True),
        ([f"2027-03-01T09:00:0{time}" for time in ("0.5Z", "0Z", "1Z", "2Z")], False),
    ],
    ids=["amounts", "ratings", "codes", "versions", "zones", "fractions"],
)
async def test_a_list_that_is_too_long_to_sort_is_refused_if_it_is_visibly_wrong(hotel, texts, is_refused, monkeypatch):
    monkeypatch.setattr(value_order, "MAX_FOUND", 3)
    place = Place("string")
    await hotel.write(place, *(stay(text, text) for text in texts))

    if is_refused:
        with pytest.raises(ValueError, match="cannot put this list in order, because 'at'"):
            await page(hotel, place, limit=2)
    else:
        assert await walk(hotel, place, limit=2) == list(map(list, batched(texts, 2)))


async def test_digits_without_any_point_sort_as_text(hotel):
    place = Place("string")
    await hotel.write(place, stay("a", "100"), stay("b", "20"))
    assert ids(await page(hotel, place)) == ["a", "b"]


async def test_whole_amounts_on_the_first_page_do_not_hide_a_higher_one_with_a_point(hotel):
    place = Place("string")
    await hotel.write(place, stay("a", Decimal(90)), stay("b", Decimal(80)), stay("c", Decimal("100.50")))
    assert await walk(hotel, place, order_by="-at", limit=1) == [["c"], ["a"], ["b"]]


@pytest.mark.parametrize(
    "times",
    [["09:00:00Z", "09:00:00.5Z"], ["17:00:00+09:00", "09:00:00Z", "11:00:00+01:00"]],
    ids=["a fraction in one zone", "a first page that is in order but has two zones"],
)
async def test_times_are_in_order_although_their_texts_are_not(hotel, times):
    place = Place("string")
    await hotel.write(place, *(stay(str(number), f"2027-03-01T{time}") for number, time in enumerate(times)))
    assert await walk(hotel, place, limit=1) == [[str(number)] for number in range(len(times))]


async def test_a_list_that_is_sorted_by_value_can_have_values_of_other_kinds(hotel):
    place = Place("string")
    values = [None, 3, 20, Decimal("9.5"), Decimal("10.5")]
    await hotel.write(place, *map(stay, "edcba", values))
    assert ids(await page(hotel, place)) == list("edcba")


async def test_a_time_that_belongs_to_an_earlier_page_is_not_skipped(hotel):
    place = Place("string")
    texts = ["2027-03-01T09:00:00Z", "2027-03-01T09:10:00Z", "2027-03-01T17:00:00+09:00"]
    await hotel.write(place, *map(stay, "abc", texts))

    with pytest.raises(ValueError, match="cannot put this list in order"):
        await walk(hotel, place, limit=1)


async def test_a_list_that_can_no_longer_be_sorted_by_value_must_begin_again(hotel):
    place = Place("string")
    await hotel.write(place, stay("a", Decimal("9.5")), stay("b", Decimal("10.5")))
    cursor = (await page(hotel, place, limit=1)).next
    await hotel.write(place, stay("c", "unknown"))

    with pytest.raises(Malformed, match="Begin the list again"):
        await page(hotel, place, after=cursor)


@pytest.mark.parametrize("hotel", ["cosmos"], indirect=True)
@pytest.mark.parametrize(
    ("value_of", "order_by", "queries"),
    [
        (lambda number: NINE + timedelta(hours=number), "at", 3),
        ("00{}".format, "at", 3),
        (str, "id", 3),
        (str, "at", 4),
        (int, "at", 3),
    ],
    ids=["times in one zone", "codes with zeros", "ids", "digits", "numbers"],
)
async def test_only_a_list_that_may_not_sort_as_text_is_read_whole(hotel, database, value_of, order_by, queries):
    place = Place("string")
    await hotel.write(place, *(stay(str(number), value_of(number)) for number in range(6)))
    await walk(hotel, place, order_by=order_by, limit=2)
    assert len(database.requests(str(place.partition), "Query")) == queries


async def test_a_whole_float_is_read_as_its_store_returns_it(hotel, request):
    place = Place("string")
    await hotel.write(place, {"id": "a", "rates": [20.0, 20.5, 1e300]})
    [document] = (await page(hotel, place)).documents

    is_table = request.node.callspec.params["hotel"] == "table"
    assert list(map(type, document.body["rates"])) == [float if is_table else int, float, float]


@assumes.documents
async def test_a_large_whole_float_can_be_written_again_after_it_was_read(subject):
    await commit(subject, create("first", value=1e18))
    await commit(subject, create("second", value=(await found(subject, "first")).body["value"]))
    assert (await found(subject, "second")).body["value"] == 1e18


@assumes.queries
@pytest.mark.parametrize("count", [80, 768])
async def test_a_handler_commits_after_many_finds_by_time_and_notices_a_new_match(cosmos, count):
    slots = [NINE + timedelta(minutes=15 * number) for number in range(count)]
    await commit(cosmos, create("near", at="2027-03-01T09:01:00Z"), create("first", at="2027-03-01T10:00:00+01:00"))
    runs = []

    async def report(message, work):
        booked = [booking["id"] for slot in slots for booking in await work.find({"at": slot})]
        runs.append(booked)
        if len(runs) == 1 and count == 80:
            await commit(cosmos, create("late", at="2027-03-01T04:15:00-05:00"))
        work.create({"id": "report"})
        return booked

    consumer = Bench().consumer(store=cosmos.store, partition=lambda _: cosmos.partition, handler=report)
    assert await consumer.consume(delivery(), retry_budget=60) == Processed(["first", "late"][: len(runs)])
    assert len(runs) == (2 if count == 80 else 1)


@pytest.mark.parametrize("wanted", [NINE, Decimal("1.50"), "open"], ids=lambda value: type(value).__name__)
@pytest.mark.parametrize("is_check", [True, False], ids=["a check by ranges", "a single filter"])
async def test_a_query_with_many_parameters_finds_only_the_equal_values(cosmos, wanted, is_check, monkeypatch):
    equal = {NINE: ["2027-03-01T23:00:00+14:00", "2027-02-28T21:00:00-12:00"], "open": ["open"]}.get(
        wanted, ["1.5", 1.5]
    )
    values = [*equal, "2027-03-01T09:00:01Z", "1.501", "opened"]
    await commit(cosmos, *(create(str(number), at=value) for number, value in enumerate(values)))
    monkeypatch.setattr(cosmos_module, "_MOST_PARAMETERS", 0)

    where = filter_of({"at": wanted})
    matching = await cosmos.store.find(cosmos.partition, AnyOf([where]) if is_check else where, limit=9)
    assert sorted(document.id for document in matching) == [str(number) for number in range(len(equal))]
