"""A handler that would lose one of its own changes fails its message, and commits nothing."""

import asyncio
import math
from collections import OrderedDict
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from secrets import token_hex
from typing import Any
from unittest.mock import patch

import pytest
from pydantic import BaseModel, ConfigDict, Field, computed_field, field_serializer, field_validator

from shared.idempotency import Effect, LikelyMistake, OutboxMessage, Processed, Reason
from shared.idempotency.documents import staging
from shared.idempotency.documents.late_changes import StagedObjects
from tests.support.calls import counted_calls, python_calls

from .handlers import both_kinds, harness_for, send, stored

LATE_CHANGE = "after your last change"
TWO_COPIES = "read a document twice"


class Card(BaseModel):
    id: str = "card"
    tier: str = "basic"
    stamps: list[int] = []

    @cached_property
    def title(self):
        return self.tier.title()


class OpenCard(Card):
    model_config = ConfigDict(extra="allow", validate_assignment=True)


@dataclass
class PlainCard:
    id: str = "card"
    tier: str = "basic"
    stamps: list[int] = field(default_factory=list)


@dataclass(slots=True)
class SlottedCard:
    id: str = "card"
    tier: str = "basic"
    stamps: list[int] = field(default_factory=list)


CARD = {"id": "card", "tier": "basic", "stamps": []}


def dict_card():
    return CARD | {"stamps": []}


def assign(card, name, value):
    if isinstance(card, dict):
        card[name] = value
    else:
        setattr(card, name, value)


CHANGES = {
    "a changed field": lambda card: assign(card, "tier", "gold"),
    "a replaced list": lambda card: assign(card, "stamps", [1]),
    "a longer list": lambda card: (card["stamps"] if isinstance(card, dict) else card.stamps).append(1),
}
CARDS = [dict_card, Card, OpenCard, PlainCard, SlottedCard]


@pytest.mark.parametrize(
    ("new_card", "change"),
    [
        *((new_card, CHANGES[name]) for new_card in CARDS for name in CHANGES),
        (dict_card, lambda card: assign(card, "email", None)),
        (OpenCard, lambda card: assign(card, "email", None)),
    ],
)
@both_kinds
async def test_a_change_after_the_write_fails_the_message(kind, new_card, change):
    def steps(work):
        card = new_card()
        work.create(card)
        change(card)

    harness = harness_for(steps, kind)
    with pytest.raises(LikelyMistake, match=rf"\({type(new_card()).__name__}\).*{LATE_CHANGE}"):
        await send(harness)
    assert await stored(harness) == {}


@pytest.mark.parametrize("write", ["upsert", "replace"])
async def test_a_changed_extra_field_of_a_stored_document_fails_the_message(write):
    async def steps(work):
        card = OpenCard(**await work.get("card"))
        getattr(work, write)(card)
        card.email = "new@example.com"

    harness = harness_for(steps)
    await harness.seed("accounts", "a", CARD | {"email": "old@example.com"})
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        await send(harness)


@dataclass
class Wallet:
    id: str
    cards: tuple[Card, ...]


@pytest.mark.parametrize(
    ("document", "change"),
    [
        (lambda card: {"id": "wallet", "cards": [{"front": card}]}, lambda card: assign(card, "tier", "gold")),
        (lambda card: Wallet("wallet", (card,)), lambda card: card.stamps.append(1)),
        (lambda card: {"id": "wallet", "slot": {"id": [1], "card": card}}, lambda card: card.stamps.append(1)),
        (lambda card: Wallet("wallet", (card,)), lambda card: assign(card, "id", "another")),
    ],
)
@both_kinds
async def test_a_nested_change_after_the_write_fails_the_message(kind, document, change):
    def steps(work):
        card = Card()
        work.upsert(document(card))
        change(card)

    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        await send(harness_for(steps, kind))


async def test_a_removal_from_a_stored_document_after_the_write_fails_the_message():
    async def steps(work):
        card = await work.get("card")
        work.replace(card)
        card["stamps"].pop()

    harness = harness_for(steps)
    await harness.seed("accounts", "a", CARD | {"stamps": [1, 2]})
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        await send(harness)


class Stamped(BaseModel):
    id: str

    @computed_field
    def updated_at(self) -> datetime:
        return datetime.now(UTC)


class Encrypted(BaseModel):
    id: str
    iban: str

    @field_serializer("iban")
    def with_a_new_nonce(self, value):
        return f"{token_hex(12)}:{value[::-1]}"

    @field_validator("iban")
    @classmethod
    def decrypted(cls, value):
        return value.partition(":")[2][::-1] or value


class Seat(BaseModel):
    number: str = Field(alias="id")


def audit_record(work):
    account = {"id": "account", "cents": 0}
    work.create({"id": "audit", "before": account})
    account["cents"] += 5
    work.upsert(account)


def audit_record_and_a_copy(work):
    account = {"id": "account", "cents": 0}
    work.create({"id": "audit", "before": account})
    account["cents"] += 5
    work.upsert(account | {"audited": True})


def running_totals(work):
    totals = {"cents": 0}
    for day in range(3):
        totals["cents"] += 5
        work.create({"id": f"day-{day}", "totals": totals})


def reused_page(work):
    page = []
    for line in range(6):
        page.append(line)
        if len(page) == 3:
            work.create({"id": f"page-{line}", "lines": page})
            page.clear()


def time_of_the_write(work):
    work.create(Stamped(id="x"))


def encrypted_field(work):
    work.create(Encrypted(id="x", iban="XX00"))


def written_again(work):
    card = Card()
    work.create(card)
    card.tier = "gold"
    work.replace(card)


def written_again_as_a_copy(work):
    card = dict_card()
    work.create(card)
    card["tier"] = "gold"
    work.replace(dict(card))


def template_with_an_alias_for_its_id(work):
    seat = Seat(id="")
    for number in "1213":
        seat.number = number
        work.upsert(seat)


def template_prepared_for_a_write_that_never_comes(work):
    line = {"id": "first", "number": 1}
    work.create(line)
    line.update(id="second", number=2)


def field_removed_for_the_result(work):
    card = dict_card()
    work.upsert(card)
    del card["tier"]


def equal_value_assigned_again(work):
    card = dict_card()
    work.upsert(card)
    card["tier"] = "BASIC".lower()


def property_cached_afterwards(work):
    card = Card()
    work.create(card)
    assert card.title == "Basic"


def changed_and_deleted(work):
    draft = {"id": "draft", "step": 1}
    work.create(draft)
    draft["step"] = 2
    work.delete("draft")


@pytest.mark.parametrize(
    "steps",
    [
        audit_record,
        audit_record_and_a_copy,
        running_totals,
        reused_page,
        time_of_the_write,
        encrypted_field,
        written_again,
        written_again_as_a_copy,
        template_with_an_alias_for_its_id,
        template_prepared_for_a_write_that_never_comes,
        field_removed_for_the_result,
        equal_value_assigned_again,
        property_cached_afterwards,
        changed_and_deleted,
    ],
)
@both_kinds
async def test_a_handler_that_stores_what_it_means_to_is_committed(kind, steps):
    assert await send(harness_for(steps, kind)) == Processed(None)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_the_check_neither_compares_nor_converts_a_value_of_the_app(is_replaced):
    calls = []

    class Array:
        __hash__ = None

        def __eq__(self, other):
            calls.append("compare")
            raise ValueError("The truth value of an array is ambiguous.")

    class Reading(BaseModel, arbitrary_types_allowed=True):
        id: str = "reading"
        samples: Array
        mean: float = math.nan

        @field_validator("samples", "mean", mode="plain")
        @classmethod
        def from_text(cls, _value):
            return Array()

        @field_serializer("samples", "mean")
        def as_text(self, value):
            calls.append("convert")
            return "text"

    def steps(work):
        reading = Reading(samples=Array())
        work.create(reading)
        calls.clear()
        if is_replaced:
            reading.samples = Array()

    harness = harness_for(steps)
    with suppress(LikelyMistake):
        await send(harness)
    assert bool(await stored(harness)) != is_replaced
    assert calls == []


async def calls_for_a_message(steps):
    """Count the calls of Python and C functions for a harness's second message. Its first one fills the caches."""
    harness = harness_for(steps)
    await send(harness)

    with counted_calls() as events:
        await send(harness, "b")
    return events["call"] + events["c_call"]


class Unwatched:
    """Replaces `StagedObjects`. The profiler does not see a call of a class that is written in C."""

    record_write = slice
    check_saved = tuple


@pytest.mark.parametrize("model", [Card, PlainCard])
async def test_the_check_for_changes_adds_at_most_a_twentieth_to_a_messages_calls(model):
    def steps(work):
        work.create(model())

    with_check = await calls_for_a_message(steps)
    with patch.object(staging, "StagedObjects", Unwatched):
        without_check = await calls_for_a_message(steps)

    assert without_check < with_check <= 1.05 * without_check


# Writing two copies of one document


async def take_one(work, convert=dict):
    card = await work.get("card") or CARD
    await asyncio.sleep(0)
    work.upsert(convert(card | {"stamps": [*card["stamps"], 1]}))


async def in_concurrent_tasks(work):
    await asyncio.gather(take_one(work), take_one(work))


async def as_models(work):
    await asyncio.gather(take_one(work, Card.model_validate), take_one(work, lambda card: PlainCard(card["id"])))


async def around_a_helper(work):
    [card] = await work.find()
    await take_one(work)
    await work.get("card")
    card["tier"] = "gold"
    work.replace(card)


def in_a_thread(work):
    for card in [work.get("card"), work.get("card")]:
        card["stamps"].append(1)
        work.replace(card)


@pytest.mark.parametrize(
    ("steps", "kind"),
    [
        (in_concurrent_tasks, "async def"),
        (as_models, "async def"),
        (around_a_helper, "async def"),
        (in_a_thread, "def"),
    ],
)
async def test_a_write_that_would_undo_an_earlier_one_fails_the_message(steps, kind):
    harness = harness_for(steps, kind)
    await harness.seed("accounts", "a", CARD)
    with pytest.raises(LikelyMistake, match=TWO_COPIES):
        await send(harness)
    assert await stored(harness) == {"card": CARD}


async def test_two_copies_of_an_absent_document_fail_the_message():
    with pytest.raises(LikelyMistake, match=TWO_COPIES):
        await send(harness_for(in_concurrent_tasks))


async def one_after_another(work):
    await work.find()
    await take_one(work)
    await take_one(work)


async def with_one_object(work):
    await work.get("card")
    card = Card.model_validate(await work.get("card"))
    for _ in range(2):
        card.stamps.append(1)
        work.replace(card)


async def with_new_objects(work):
    await work.get("card")
    work.replace(CARD | {"tier": "gold"})
    card = await work.get("card")
    for stamps in ([1], [1, 1]):
        work.replace(card | {"stamps": stamps})


async def with_a_draft_in_between(work):
    card = await work.get("card")
    work.replace(card | {"stamps": [1]})
    card["stamps"] = [1, 1]
    work.replace(card)


@pytest.mark.parametrize("steps", [one_after_another, with_one_object, with_new_objects, with_a_draft_in_between])
async def test_repeated_updates_of_the_current_copy_all_count(steps):
    harness = harness_for(steps)
    await harness.seed("accounts", "a", CARD)
    await send(harness)
    assert (await stored(harness))["card"]["stamps"] == [1, 1]


# Catching the error of a write

FAILING_WRITES = {
    "replace": (lambda work: work.replace({"id": "unread"}), LookupError),
    "delete": (lambda work: work.delete("unread"), LookupError),
    "upsert": (lambda work: work.upsert(["no document"]), TypeError),
    "publish": (lambda work: work.publish(OutboxMessage(destination="undeclared", body=b"")), LookupError),
}


@both_kinds
@pytest.mark.parametrize(("write", "error"), FAILING_WRITES.values(), ids=FAILING_WRITES)
async def test_the_error_of_a_write_ends_the_run_although_it_is_caught(kind, write, error):
    def steps(work):
        work.create({"id": "debit"})
        with suppress(Exception):
            write(work)

    harness = harness_for(steps, kind)
    with pytest.raises(error):
        await send(harness)
    assert await stored(harness) == {}


async def test_no_call_starts_after_a_caught_error_of_a_write():
    async def steps(work):
        with suppress(ValueError):
            work.create({"id": "2027/01"})
        await work.effect("charge", asyncio.sleep, request={})

    harness = harness_for(steps, effects=[Effect(name="charge")])
    assert (await send(harness)).reason is Reason.FAILED
    assert harness.calls() == []


@pytest.mark.parametrize(
    "change",
    [
        lambda first, last: last.update(renamed=last.pop("quantity")),
        lambda first, last: first.update(sku=last.pop("sku")),
    ],
    ids=["to another name", "to the next object"],
)
def test_a_value_that_has_only_moved_is_a_change(change):
    lines = [{"position": 1}, {"sku": "a", "quantity": 2}]
    objects = StagedObjects()
    objects.record_write("order", {"id": "order", "lines": lines})

    change(*lines)
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        objects.check_saved()


# Documents with many objects, which are examined together

LINES = 20


def ledger(id="ledger", lines=LINES):
    return {"id": id, "lines": [{"sku": f"sku-{number}", "quantity": 1, "paid": True} for number in range(lines)]}


def swap_names(line):
    """Leave the values in their order, so that the line stays equal: 1 == True."""
    line["paid"], line["quantity"] = line.pop("quantity"), line.pop("paid")


LATE_IN_A_LIST = {
    "a changed value": lambda lines: lines[7].update(quantity=2),
    "True for 1": lambda lines: lines[7].update(quantity=True),
    "1 for True": lambda lines: lines[7].update(paid=1),
    "swapped names": lambda lines: swap_names(lines[7]),
    "a new last field": lambda lines: lines[-1].update(note=None),
    "a removed last field": lambda lines: lines[-1].pop("paid"),
    "a removed last line": list.pop,
    "an emptied list": list.clear,
    "another order": list.reverse,
    "an equal line in place of the written one": lambda lines: lines.append(dict(lines.pop())),
}


@pytest.mark.parametrize("change", LATE_IN_A_LIST.values(), ids=LATE_IN_A_LIST)
async def test_a_late_change_in_a_long_list_fails_the_message(change):
    async def steps(work):
        document = await work.get("ledger")
        work.replace(document)
        change(document["lines"])

    harness = harness_for(steps)
    await harness.seed("accounts", "a", ledger())
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        await send(harness)


@pytest.mark.parametrize("new_card", CARDS)
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_late_change_to_one_of_many_objects_is_found(new_card, change):
    cards = [new_card() for _ in range(LINES)]
    objects = StagedObjects()
    objects.record_write("wallet", {"id": "wallet", "cards": [OpenCard(email=None), *cards]})
    objects.check_saved()

    change(cards[7])
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        objects.check_saved()


class Stamps(list):
    pass


@dataclass
class TrackedCard(PlainCard):
    parcel: str = "unknown"


@pytest.mark.parametrize(
    ("new_part", "change"),
    [
        (lambda: [[1, 2], [3]], lambda rows: rows[1].insert(0, rows[0].pop())),
        (lambda: OrderedDict(cents=1), lambda totals: totals.update(cents=2)),
        (Stamps, lambda stamps: stamps.append(1)),
        (set, lambda tags: tags.add("gold")),
        (PlainCard, lambda card: setattr(card, "__class__", TrackedCard)),
    ],
    ids=["an item moved to the next list", "a kind of dict", "a kind of list", "a set", "a class with another field"],
)
def test_a_late_change_to_any_kind_of_part_is_found(new_part, change):
    part = new_part()
    objects = StagedObjects()
    objects.record_write("order", {"id": "order", "part": part})

    change(part)
    with pytest.raises(LikelyMistake, match=LATE_CHANGE):
        objects.check_saved()


@pytest.mark.parametrize("is_written_again", [True, False])
async def test_a_change_to_a_line_that_two_documents_share_needs_a_later_write(is_written_again):
    async def steps(work):
        document = await work.get("ledger")
        summary = {"id": "summary", "line": document["lines"][7]}
        work.create(summary)
        work.replace(document)

        summary["line"]["quantity"] = 2
        if is_written_again:
            work.replace(summary)

    harness = harness_for(steps)
    await harness.seed("accounts", "a", ledger())
    with nullcontext() if is_written_again else pytest.raises(LikelyMistake, match=LATE_CHANGE):
        await send(harness)
    assert ("summary" in await stored(harness)) == is_written_again


async def test_a_long_buffer_can_be_emptied_after_each_write():
    def steps(work):
        buffer = []
        for page in ("first", "second"):
            buffer += ledger()["lines"]
            work.create({"id": page, "lines": buffer})
            buffer.clear()

    harness = harness_for(steps)
    await send(harness)
    assert await stored(harness) == {page: ledger(page) for page in ("first", "second")}


class Graph(BaseModel):
    id: str = "graph"
    node: Any

    @field_serializer("node")
    def as_name(self, node):
        return node["name"]


def test_a_field_that_contains_itself_is_read_once():
    node = {"name": "start"}
    node["next"] = node
    plain = Graph(node={"name": "start", "next": {"name": "end"}})

    def write(graph):
        StagedObjects().record_write("graph", graph)

    assert python_calls(write, Graph(node=node)) <= python_calls(write, plain)


@pytest.mark.parametrize("new_line", [lambda: {"sku": "a", "tags": ["new"]}, Card, PlainCard])
def test_the_check_makes_no_python_call_for_each_line(new_line):
    def write_and_check(lines):
        objects = StagedObjects()
        objects.record_write("order", {"id": "order", "lines": lines})
        objects.check_saved()

    few, many = ([new_line() for _ in range(count)] for count in (LINES, 10 * LINES))
    assert python_calls(write_and_check, many) == python_calls(write_and_check, few)
