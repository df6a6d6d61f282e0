"""A read remembers its id and class: an update reaches the document that was read, and nothing passes to another."""

import copy
from contextlib import suppress
from typing import Annotated
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import AfterValidator, BaseModel, Field, StringConstraints, create_model, model_validator
from pydantic.alias_generators import to_camel

from shared import LikelyMistake

from .desk import Desk

GUID = UUID(int=0xABC)
UPPER = str(GUID).upper()


class Lowering(BaseModel):
    @model_validator(mode="after")
    def lower(self):
        self.id = self.id.lower()
        return self


IDS = [
    {"id": (str, ...)},
    {"id": (UUID, ...)},
    {"id": (Annotated[str, StringConstraints(to_lower=True)], ...)},
    {"id": (Annotated[str, AfterValidator(lambda id: id.replace("-", ""))], ...)},
    {"account_id": (UUID, Field(alias="id"))},
    {"id": (str, ...), "__base__": Lowering},
]
SPELLINGS = [str, lambda id: str(id).upper(), lambda id: id.hex, lambda id: f"{{{id}}}"]


async def by_model(work, id, cls):
    return await work.get(id, cls) or cls(id=id)


async def by_dict(work, id, cls):
    return cls.model_validate(await work.get(id) or {"id": id})


async def by_find(work, id, cls):
    return next(iter(await work.find({}, cls)), None) or cls(id=id)


@settings(max_examples=150)
@given(
    st.sampled_from(IDS),
    st.uuids(),
    st.sampled_from(SPELLINGS),
    st.sampled_from([0, 1000]),
    st.sampled_from([by_model, by_dict, by_find]),
)
async def test_every_accepted_deposit_is_in_one_balance(fields, guid, spell, opening, read):
    cls = create_model("Account", cents=(int, 0), **fields)
    id = spell(guid)
    desk = Desk()
    if opening:
        await desk.seed({"id": id, "cents": opening})

    async def deposit(work):
        account = await read(work, id, cls)
        account.cents += 500
        work.upsert(account)

    accepted = 0
    for _ in range(3):
        with suppress(LikelyMistake):
            await desk.run(deposit)
            accepted += 1

    total = opening + 500 * accepted
    assert [document["cents"] for document in (await desk.stored()).values()] == ([total] if total else [])
    is_respelt = cls(id=id).model_dump(mode="json", by_alias=True)["id"] != id
    assert accepted == (0 if is_respelt and (opening or read is by_dict) else 3)


class Account(BaseModel):
    id: UUID
    cents: int = 0


async def test_a_deletion_follows_the_spelling_that_was_read():
    desk = Desk()
    await desk.create(Account(id=GUID))

    async def close(work):
        await work.get(UPPER, Account)
        work.delete(UPPER)

    await desk.run(close)
    assert await desk.stored() == {}


async def test_a_document_moves_to_its_models_spelling_with_create_and_delete():
    desk = Desk()
    await desk.seed({"id": UPPER, "cents": 5})

    async def move(work):
        work.create(await work.get(UPPER, Account))
        work.delete(UPPER)

    await desk.run(move)
    assert await desk.stored() == {str(GUID): {"cents": 5}}


@pytest.mark.parametrize("write", [lambda account: account, lambda account: account.model_dump(mode="json")])
async def test_an_update_is_refused_even_if_the_other_document_was_read_too(write):
    desk = Desk()
    await desk.seed({"id": UPPER, "cents": 5})
    await desk.seed({"id": str(GUID), "cents": 7})

    async def update(work):
        await work.get(UPPER)
        work.upsert({"id": "log"})
        await work.get(str(GUID), Account)
        work.upsert({"id": "second log"})
        work.replace(write(await work.get(UPPER, Account)))

    with pytest.raises(LikelyMistake, match="which is another document"):
        await desk.run(update)


async def test_an_id_that_a_validator_builds_from_other_fields_is_no_spelling_of_one_that_was_read():
    class Seat(BaseModel):
        id: str = ""
        row: str

        @model_validator(mode="after")
        def name(self):
            self.id = f"seat-{self.row}"
            return self

    async def reserve(work):
        await work.get("settings")
        work.upsert(Seat(row="a"))

    desk = Desk()
    await desk.run(reserve)
    assert await desk.stored() == {"seat-a": {"row": "a"}}


NAMES = st.sets(st.sampled_from("abcd"))


@settings(max_examples=60)
@given(NAMES, NAMES, st.booleans())
async def test_another_class_inherits_no_field_of_the_class_that_was_read(old, new, finds):
    read, written = (create_model("Seat", id=(str, "d"), **dict.fromkeys(names, (int, 0))) for names in (old, new))
    desk = Desk()
    await desk.seed({"id": "d", "region": "north", **dict.fromkeys(old, 7)})

    async def convert(work):
        await (work.find({}, read) if finds else work.get("d", read))
        work.replace(written())

    if old - new:
        with pytest.raises(LikelyMistake, match="another class"):
            await desk.run(convert)
    else:
        await desk.run(convert)
        assert (await desk.stored())["d"] == {"region": "north", **dict.fromkeys(new, 0)}


async def test_a_class_that_was_read_itself_keeps_the_fields_of_another_view():
    name, price = create_model("Name", id=(str, ...), name=(str, ...)), create_model("Price", cents=(int, ...))
    desk = Desk()
    await desk.seed({"id": "d", "name": "tea", "cents": 5})

    async def rename(work):
        await work.get("d", price)
        work.replace((await work.get("d", name)).model_copy(update={"name": "chai"}))

    await desk.run(rename)
    assert await desk.stored() == {"d": {"name": "chai", "cents": 5}}


def renamed(model):
    model.id = "order"
    return model


COPIES = [
    renamed,
    lambda model: renamed(copy.deepcopy(model)),
    lambda model: model.model_copy(update={"id": "order"}),
    lambda model: model.model_copy(update={"id": "order"}, deep=True),
    lambda model: model.model_dump(by_alias=True) | {"id": "order"},
]
TTLS = [
    {"ttl": (int | None, None)},
    {"ttl": (int | None, 600)},
    {"ttl": (int, ...)},
    {"ttl": (Annotated[int, Field(gt=0)] | None, ...)},
    {"seconds": (int, Field(alias="ttl"))},
]


@settings(max_examples=80)
@given(st.sampled_from(TTLS), st.sampled_from(COPIES), st.sampled_from([1, 600, 86400]), st.booleans())
async def test_a_models_copy_under_another_id_does_not_inherit_its_ttl(ttl, make_copy, seconds, validates):
    cls = create_model("Cart", __config__={"validate_assignment": validates}, id=(str, ...), **ttl)
    desk = Desk()
    await desk.seed({"id": "cart", "ttl": seconds})

    async def order(work):
        work.create(make_copy(await work.get("cart", cls)))

    with pytest.raises(LikelyMistake, match="would expire"):
        await desk.run(order)


async def test_a_ttl_that_a_validator_has_changed_is_the_models():
    cls = create_model("Token", id=(str, ...), ttl=(Annotated[int, AfterValidator(lambda ttl: min(ttl, 60))], ...))
    desk = Desk()
    await desk.seed({"id": "token", "ttl": 600})

    assert (await desk.get("token", cls)).ttl == 60


@pytest.mark.parametrize(("state", "expected"), [(int, {"ttl": 600}), (lambda _: None, {})])
async def test_a_copy_that_states_its_ttl_is_stored(state, expected):
    cls = create_model("Token", id=(str, ...), ttl=(int | None, ...))
    desk = Desk()
    await desk.seed({"id": "old", "ttl": 600})

    async def rotate(work):
        token = await work.get("old", cls)
        work.replace(token)
        work.create(token.model_copy(update={"id": "new", "ttl": state(token.ttl)}))

    await desk.run(rotate)
    assert await desk.stored() == {"old": {"ttl": 600}, "new": expected}


@pytest.mark.parametrize("default", [None, 600, ...])
async def test_a_ttl_that_was_cleared_stays_so(default):
    cls = create_model("Hold", id=(str, ...), ttl=(int | None, default))
    desk = Desk()
    await desk.seed({"id": "d", "ttl": 600})

    await desk.update("d", cls, lambda hold: setattr(hold, "ttl", None))
    await desk.update("d", cls)
    assert await desk.stored() == {"d": {}}


async def test_a_ttl_that_cannot_be_none_gets_its_default():
    desk = Desk()
    await desk.seed({"id": "d"})
    assert (await desk.get("d", create_model("Hold", ttl=(int, 600), note=(str | None, "")))).ttl == 600


async def test_an_absent_ttl_whose_default_is_none_is_not_set():
    desk = Desk()
    await desk.seed({"id": "d"})

    hold = await desk.get("d", create_model("Hold", id=(str, ...), ttl=(int | None, None)))

    assert hold.model_dump(exclude_unset=True) == {"id": "d"}


@pytest.mark.parametrize(("arguments", "advice"), [(({}, 10), "pydantic model's class"), ((Account,), "its filter")])
async def test_find_takes_a_filter_and_then_a_model(arguments, advice):
    with pytest.raises(TypeError, match=advice):
        await Desk().run(lambda work: work.find(*arguments))


class Guest(BaseModel, alias_generator=to_camel, validate_by_name=True):
    first_name: str
    main_guest: "Guest | None" = None


@pytest.mark.parametrize("path", ["first_name", "main_guest.firstName", "mainGuest.first_name"])
async def test_a_filter_that_names_an_attribute_instead_of_its_stored_field_is_refused(path):
    with pytest.raises(LikelyMistake, match=r"write '(firstName|mainGuest)' instead"):
        await Desk().run(lambda work: work.find({path: "Ada"}, Guest))


@pytest.mark.parametrize("path", ["firstName", "mainGuest.firstName", "undeclared.first_name"])
async def test_a_filter_may_name_any_stored_field(path):
    desk = Desk()
    ada = {"firstName": "Ada"}
    await desk.seed({"id": "d", **ada, "mainGuest": ada, "undeclared": {"first_name": "Ada"}})
    assert len(await desk.run(lambda work: work.find({path: "Ada"}, Guest))) == 1


async def test_a_filter_may_name_a_stored_field_that_is_also_another_fields_attribute():
    cls = create_model("Trip", start=(str, Field(alias="origin")), time=(int, Field(alias="start")))
    desk = Desk()
    await desk.seed({"id": "d", "origin": "Oslo", "start": 9})

    assert len(await desk.run(lambda work: work.find({"start": 9}, cls))) == 1
