"""What a handler writes is what it reads: a model comes back through its class, or its write is refused."""

import dataclasses
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    Base64Bytes,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    HttpUrl,
    Json,
    PlainSerializer,
    PrivateAttr,
    RootModel,
    Secret,
    SecretBytes,
    SecretStr,
    SerializeAsAny,
    StrictFloat,
    computed_field,
    create_model,
    model_validator,
)
from pydantic.alias_generators import to_camel, to_pascal

from shared.app import IdempotentApp
from shared.app.messages.round_trip import MODELS
from shared.idempotency import LikelyMistake, Processed, State
from shared.idempotency.database.serialization import to_json
from shared.testing import Harness

from .desk import Desk

# pydantic warns when it writes an invalid value, which an app may not notice.
pytestmark = pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")


async def refusal(step):
    """Return the text of the step's `LikelyMistake`, or None."""
    try:
        await step
    except LikelyMistake as error:
        return str(error)
    return None


def problem_of(model, stored=None):
    try:
        MODELS.check(model, to_json(model), stored)
    except LikelyMistake as error:
        return str(error)
    return None


class Animal(BaseModel):
    name: str = "Rex"


class Dog(Animal):
    breed: str = "collie"


class Puppy(Animal):
    pass


class Twin(BaseModel):
    name: str = "Rex"


class Color(Enum):
    RED = "red"


class Size(StrEnum):
    SMALL = "small"


class Box[T](BaseModel):
    item: T


class Pair(NamedTuple):
    left: int
    right: SecretStr


@dataclass
class Point:
    x: int


@dataclass
class Point3(Point):
    z: int = 3


Revealed = Annotated[SecretStr, PlainSerializer(lambda secret: secret.get_secret_value())]
DAY = date(2026, 1, 31)
TYPES = [
    (int, [0, 7]),
    (float, [0.1]),
    (Annotated[str, AfterValidator(str.lower)], ["", "Ä"]),
    (Annotated[int, AfterValidator(lambda euros: euros * 100)], [0, 5]),
    (Decimal, [Decimal("1.10")]),
    (datetime, [datetime(2026, 1, 31, 9, tzinfo=UTC)]),
    (timedelta, [timedelta(seconds=90)]),
    (UUID, [UUID(int=1)]),
    (HttpUrl, ["https://example.com/"]),
    (PurePosixPath, [PurePosixPath("a/b")]),
    (Color, [Color.RED]),
    (Literal[Size.SMALL], [Size.SMALL]),
    (Literal[Color.RED], [Color.RED]),
    (bytes, [b"", b"ab"]),
    (Base64Bytes, [b"YWI="]),
    (SecretStr, ["", "4711"]),
    (SecretBytes, [b"4711"]),
    (Secret[int], [4711]),
    (Revealed, ["4711"]),
    (Pair, [(1, "4711")]),
    (Json[list[int]], ["[1]"]),
    (Json[list[int]] | list[int], ["[1]"]),
    (Annotated[Json[list[int]], PlainSerializer(json.dumps)], ["[1]"]),
    (int | str, [1, "1"]),
    (int | date, [1, DAY]),
    (list[Animal] | list[Twin], [[], [Animal()], [Twin()]]),
    (Animal | Twin, [Animal(), Twin()]),
    (Animal | Dog, [Animal(), Dog()]),
    (Animal, [Animal()]),
    (Animal, [Animal(), Dog()]),
    (Point, [Point(1)]),
    (Point, [Point(1), Point3(1)]),
    (Box, [Box[int](item=1)]),
    (frozenset[int], [frozenset({1, 2})]),
    (dict[int, str], [{}, {1: "a"}]),
    (dict[Color, str], [{Color.RED: "a"}]),
    (dict[tuple[int, int], str], [{}, {(1, 2): "a"}]),
    (Any, [None, {"a": [1]}]),
    (Any, [None, {"a": [SecretStr("4711")]}]),
]
"""Types with their values. An early value is often one that hides the type's fault."""
CONTAINERS = [
    lambda kind, values: (kind, values),
    lambda kind, values: (kind | None, [None, *values]),
    lambda kind, values: (list[kind], [[], *([each] for each in values)]),
    lambda kind, values: (Sequence[kind], [[], *([each] for each in values)]),
    lambda kind, values: (dict[str, kind], [{}, *({"key": each} for each in values)]),
    lambda kind, values: (Annotated[kind, BeforeValidator(lambda value: value)], values),
]
ALIASES = [
    *[lambda name: {}] * 6,
    lambda name: {"alias": name.upper()},
    lambda name: {"validation_alias": name.upper()},
    lambda name: {"serialization_alias": name.upper()},
    lambda name: {"validation_alias": name.upper(), "serialization_alias": name.upper()},
    lambda name: {"validation_alias": AliasChoices(name.upper(), name)},
    lambda name: {"validation_alias": AliasPath("outer", name)},
]
CONFIGS = [
    *[{}] * 3,
    {"extra": "forbid"},
    {"extra": "allow"},
    {"strict": True},
    {"populate_by_name": True},
    {"alias_generator": to_camel},
    {"validate_by_alias": False, "validate_by_name": True},
    {"ser_json_bytes": "hex"},
    {"ser_json_bytes": "hex", "val_json_bytes": "hex"},
]


class Computing(BaseModel):
    @computed_field
    def total(self) -> int:
        return 1


class Preparing(BaseModel):
    _cache: dict = PrivateAttr(default_factory=dict)

    @model_validator(mode="before")
    @classmethod
    def prepare(cls, data):
        return data


@st.composite
def models(draw, depth=1):
    """Draw a model class, and instances that together hold every value of every field."""
    fields, columns = {}, {}
    for name in ("first_field", "second_field")[: draw(st.integers(1, 2))]:
        nested = depth and draw(st.integers(0, 3)) == 0
        kind, values = draw(st.sampled_from(CONTAINERS))(*draw(models(depth - 1) if nested else st.sampled_from(TYPES)))
        default = {"default": None} if draw(st.booleans()) else {}
        fields[name] = (kind, Field(**default, **draw(st.sampled_from(ALIASES))(name)))
        columns[name] = values
    if depth:
        fields["id"] = (str, Field("d", alias="id"))
    base = draw(st.sampled_from([BaseModel, BaseModel, Computing, Preparing]))
    configured = type("Base", (base,), {"model_config": ConfigDict(**draw(st.sampled_from(CONFIGS)))})
    cls = create_model(f"Model{depth}", __base__=configured, **fields)
    rows = range(max(map(len, columns.values())))
    inputs = [{name: values[row % len(values)] for name, values in columns.items()} for row in rows]
    return cls, [cls.model_validate(each, by_alias=False, by_name=True, strict=False) for each in inputs]


def fields_in(value):
    """Return a value's classes and fields, without the extra ones that the library or a computed field adds."""
    if isinstance(value, BaseModel):
        kind = value.__pydantic_generic_metadata__["origin"] or type(value)
        return kind, {name: fields_in(member) for name, member in vars(value).items()}
    if isinstance(value, dict):
        return {name: fields_in(member) for name, member in value.items()}
    return list(map(fields_in, value)) if isinstance(value, list) else value


@settings(max_examples=250)
@given(models(), st.data())
async def test_a_write_is_refused_exactly_if_the_model_would_not_be_read_back(generated, data):
    _, instances = generated
    await judge(data.draw(st.sampled_from(instances)))


@pytest.mark.parametrize(("kind", "values"), TYPES)
async def test_each_type_is_judged_correctly_on_its_own(kind, values):
    cls = create_model("Model", id=(str, "d"), value=(kind, ...))
    for value in values:
        await judge(cls(value=value))


async def judge(model):
    cls = type(model)
    checked = Desk()
    unchecked = Desk()

    error = await refusal(checked.create(model))
    await unchecked.create(model.model_dump(mode="json", by_alias=True))
    try:
        comes_back = fields_in(await unchecked.get("d", cls)) == fields_in(model)
    except ValueError:
        comes_back = False

    assert (error is None) == comes_back, error
    if comes_back:
        assert fields_in(await checked.run(lambda work: work.find({}, cls))) == [fields_in(model)]
    else:
        assert await checked.stored() == {}


VALID_AND_INVALID = [
    (int, 7, None),
    (Annotated[int, Field(ge=0)], 0, -1),
    (Annotated[str, Field(max_length=3)], "abc", "abcd"),
    (Annotated[Decimal, Field(decimal_places=2)], Decimal("0.01"), Decimal("0.001")),
    (datetime, datetime(2027, 3, 1, tzinfo=UTC), "soon"),
    (Color, Color.RED, "green"),
    (Annotated[list[int], Field(max_length=2)], [1, 2], [1, 2, 3]),
    (Annotated[str, AfterValidator(lambda text: text if "@" in text else int(text))], "a@b", "nobody"),
]


@st.composite
def documents(draw, declaration):
    """Draw a class with a field `amount` at some depth, its JSON for an amount, and a way to find that field."""
    config = draw(st.sampled_from([{}, {"strict": True}, {"extra": "forbid"}, {"extra": "allow"}]))
    part = create_model("Part", __config__=config, amount=declaration)
    count = draw(st.sampled_from([1, 30]))
    index = draw(st.sampled_from([0, -1]))

    def holding(annotation):
        return create_model("File", __config__=config, id=(str, ...), parts=(annotation, ...))

    places = [
        (create_model("File", __base__=part, id=(str, ...)), lambda part: part, lambda file: file),
        (holding(part), lambda part: {"parts": part}, lambda file: file.parts),
        (holding(list[part]), lambda part: {"parts": [part] * count}, lambda file: file.parts[index]),
        (holding(dict[str, part]), lambda part: {"parts": {"key": part}}, lambda file: file.parts["key"]),
    ]
    cls, wrap, owner = draw(st.sampled_from(places))
    return cls, lambda amount: to_json({"id": "d", **wrap({"amount": amount})}), owner


@settings(max_examples=120)
@given(st.data(), st.sampled_from(VALID_AND_INVALID), st.sampled_from(["create", "upsert", "replace"]))
async def test_an_invalid_value_is_refused_with_the_name_of_its_field(data, values, method):
    kind, valid, invalid = values
    cls, json_of, owner = data.draw(documents((kind, ...)))
    desk = Desk()
    await desk.seed(json_of(valid))
    before = await desk.stored()

    async def write(work):
        model = await work.get("d", cls)
        owner(model).amount = invalid
        model.id = "d" if method == "replace" else "new"
        getattr(work, method)(model)

    assert "amount" in await refusal(desk.run(write))
    assert await desk.stored() == before


LOSSY = [
    (str, Field(exclude=True)),
    (str, Field(default="", exclude=True)),
    (str, Field(default="", serialization_alias="other")),
    (SecretStr, ...),
    (Annotated[str, PlainSerializer(lambda text: "*" * len(text))], ...),
    (Annotated[str, PlainSerializer(lambda text: text[:2])], ...),
    (Annotated[str, AfterValidator(lambda text: text + "!")], ...),
]


@settings(max_examples=120)
@given(st.data(), st.sampled_from(LOSSY), st.text("abc", min_size=1, max_size=4))
async def test_an_update_that_changes_nothing_destroys_no_stored_value(data, declaration, text):
    cls, json_of, owner = data.draw(documents(declaration))
    desk = Desk()
    await desk.seed(json_of(text))
    before = owner(await desk.get("d", cls)).amount

    error = await refusal(desk.update("d", cls))

    assert owner(await desk.get("d", cls)).amount == before
    assert error is None or "amount" in error or "Unknown fields" in error


STYLES = st.sampled_from([str, to_camel, to_pascal, lambda name: name.replace("_", "-")])


@given(STYLES, STYLES, st.booleans(), st.sampled_from([{}, {"ttl": 60}]), st.booleans())
async def test_a_stored_value_is_never_read_as_the_default(stored_style, style, is_nested, expiry, finds):
    balance = {"balance_cents": (int, Field(default=0, alias=style("balance_cents")))}
    declared = {"part": (create_model("Part", **balance), ...)} if is_nested else balance
    cls = create_model("Account", id=(str, ...), **declared)
    stored = {stored_style("balance_cents"): 500}
    desk = Desk()
    await desk.seed({"id": "d", **expiry, **({"part": stored} if is_nested else stored)})

    async def read(work):
        account = (await work.find({}, cls))[0] if finds else await work.get("d", cls)
        assert (account.part if is_nested else account).balance_cents == 500

    assert (await refusal(desk.run(read)) is None) == (stored_style is style)


@pytest.mark.parametrize(("kind", "expected"), [("container", int), ("table", float)])
async def test_a_whole_float_comes_back_as_in_azure_and_its_model_is_not_refused(kind, expected):
    app = IdempotentApp(database="shop")
    sale = create_model("Sale", id=(str, ...), rate=(StrictFloat, ...), anything=(Any, ...))

    @app.on_queue("in", container=getattr(app, kind)("sales", partition_key="/shop"), partition="id")
    async def store(message: sale, work):
        work.upsert(await work.get(message.id, sale) or message)

    harness = Harness(app)
    for _ in range(2):
        assert await harness.send("in", {"id": "a", "rate": 20.0, "anything": 20.0}) == Processed(None)
    assert type((await harness.get("sales", "a", "a"))["rate"]) is expected


async def test_a_document_that_was_invalid_can_be_updated_but_gets_no_further_error():
    cls = create_model("Stock", id=(str, ...), count=(int, Field(ge=0)), shelf=(int, Field(ge=0)))
    desk = Desk()
    await desk.seed({"id": "d", "count": -1, "shelf": 1})

    async def move(work, shelf):
        work.replace(cls.model_construct(**await work.get("d") | {"shelf": shelf}))

    await desk.run(lambda work: move(work, 2))
    assert "shelf" in await refusal(desk.run(lambda work: move(work, -2)))


async def test_a_closed_model_is_read_although_its_computed_field_is_stored_under_an_alias():
    class Bill(BaseModel, extra="forbid"):
        id: str

        @computed_field(alias="grandTotal")
        def total(self) -> int:
            return 1

    desk = Desk()
    await desk.create(Bill(id="d"))
    assert await desk.get("d", Bill) == Bill(id="d")


async def test_a_late_item_of_the_messages_own_list_is_checked():
    app = IdempotentApp(database="shop")
    order = create_model("Order", id=(str, ...), deposits=(list[Deposit], ...))

    @app.on_queue("in", container=app.container("orders", partition_key="/shop"), partition="id")
    async def store(message: order, work):
        message.deposits[-1].cents = 0
        work.create(message)

    sending = Harness(app).send("in", {"id": "a", "deposits": [{"cents": 1}] * 50})
    assert "deposits.49.cents" in await refusal(sending)


def test_only_the_list_items_that_differ_from_the_stored_ones_are_read_again(monkeypatch):
    order = create_model("Order", deposits=(list[Deposit], ...))
    stored = {"deposits": [{"cents": 1}] * 50}
    model = order.model_validate(stored)
    model.deposits[7].cents = 2
    model.deposits.append(Deposit(cents=3))
    read = []
    validate = order.model_validate
    monkeypatch.setattr(
        order, "model_validate", lambda given, **options: read.append(given) or validate(given, **options)
    )

    assert problem_of(model, stored) is None
    assert [item for item in read[0]["deposits"] if isinstance(item, dict)] == [{"cents": 2}, {"cents": 3}]


def test_a_validator_cannot_change_what_is_written():
    class Consuming(BaseModel):
        tags: Annotated[list[str], BeforeValidator(lambda tags: [tags.pop() for _ in range(len(tags))][::-1])]

    written = {"tags": ["a", "b"]}
    MODELS.check(Consuming(tags=["a", "b"]), written)
    assert written == {"tags": ["a", "b"]}


def test_a_validator_that_fails_with_any_exception_refuses_the_write_without_its_text():
    class Scoped(BaseModel):
        name: Annotated[str, AfterValidator(lambda name, info: (info.context or {})[name])]

    problem = problem_of(Scoped.model_validate({"name": "Ada"}, context={"Ada": "Ada"}))
    assert "raised KeyError" in problem
    assert "Ada" not in problem


class Login(BaseModel):
    pin: SecretStr | None = None


class Extras(BaseModel, extra="allow"):
    pass


class Swapped(BaseModel, populate_by_name=True):
    a: int = Field(1, validation_alias="b")
    b: int = Field(2, validation_alias="a")


class Envelope(BaseModel):
    payload: BaseModel | None = None
    details: dict[str, Any] = {}


class Card(TypedDict):
    number: SecretStr


class Wallet(RootModel[list[Card]]):
    pass


class Kennel(BaseModel):
    pets: list[Animal]


class Deposit(BaseModel):
    cents: int = Field(gt=0)


class Correction(BaseModel):
    cents: int


class Entry(BaseModel):
    change: Deposit | Correction


class Fee(BaseModel):
    cents: int = Field(0, serialization_alias="amount")


class Doubling(BaseModel):
    cents: Annotated[int, AfterValidator(lambda euros: euros * 100)]


class Skipping(BaseModel):
    pets: Annotated[list[Animal], AfterValidator(lambda pets: pets[1:])] = []
    ages: Annotated[dict[str, int], AfterValidator(lambda ages: dict([*ages.items()][1:]))] = {}


class Hound(BaseModel):
    name: str = "Rex"
    breed: str = "beagle"


class Basket(BaseModel):
    pet: Animal | Hound = Field(union_mode="left_to_right")


class Tidying(BaseModel):
    sizes: Annotated[list[int], BeforeValidator(lambda sizes: sizes if isinstance(sizes, list) else [sizes])] = []
    tags: Annotated[list[str] | None, AfterValidator(lambda tags: tags or None)] = None


class Labelled(BaseModel):
    labels: list[str] = Field(["new"], serialization_alias="tags")


class Ticket(BaseModel):
    """A field's name and a default look like parts of pydantic's schema."""

    cls: str = "economy"
    vehicle: dict[str, str] = {"type": "model"}


Named = Annotated[
    Animal,
    BeforeValidator(lambda pet: Animal(name=pet) if isinstance(pet, str) else pet),
    PlainSerializer(lambda pet: pet.name),
]


class Vault(BaseModel):
    pin: Revealed
    notes: Any = None


@pytest.mark.parametrize(
    ("model", "start"),
    [
        (Login(pin="4711"), "Login.pin holds a secret"),
        (Extras(pin=SecretStr("4711")), "Extras.model_extra holds a secret"),
        (Box[list[Extras]](item=[Extras(pin=SecretStr("4711"))]), "Extras.model_extra holds a secret"),
        (Envelope(details={"logins": [Login(pin="4711")]}), "Login.pin holds a secret"),
        (Wallet([{"number": "4711"}]), "Wallet holds a secret"),
        (Envelope(payload=Dog()), "Envelope.payload holds a subclass"),
        (Kennel(pets=[Animal(), Dog()]), "Kennel.pets holds a subclass"),
        (Envelope(details={"kennel": Kennel(pets=[Dog()])}), "Kennel.pets holds a subclass"),
        (Entry(change=Correction(cents=5)), "Entry.change would be read back as another class"),
        (Basket(pet=Hound()), "Basket.pet would be read back as another class"),
        (Kennel(pets=[Puppy()]), "Kennel.pets would be read back as another class"),
        (Fee(cents=5), "Fee.cents would be read back as its default"),
        (Doubling(cents=5), "Doubling.cents would change each time"),
        (Swapped(), "Swapped.a would change each time"),
        (Skipping(pets=[Animal()] * 4), "Skipping.pets would change each time"),
        (Skipping(ages=dict.fromkeys("abcd", 1)), "Skipping.ages would change each time"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_names_the_class_the_field_and_the_fault(model, start):
    assert problem_of(model).startswith(start)


@pytest.mark.parametrize(
    "model",
    [
        Login(),
        Login(pin=""),
        Vault(pin="4711", notes=("read back as a list",)),
        Vault(pin="", notes=("read back as a list",)),
        Envelope(details={"origin": Point(1)}),
        Entry(change=Correction(cents=-5)),
        Fee(),
        Box[SerializeAsAny[Animal]](item=Dog()),
        Box[UUID | str](item=UUID(int=1)),
        Box[float | Decimal](item=Decimal("0.1")),
        Box[Named](item=Dog()),
        Kennel.model_construct(pets=[{"name": "Rex"}]),
        Tidying.model_construct(sizes=7),
        Tidying.model_construct(tags=[]),
        Labelled(),
        Ticket(),
        dataclasses.make_dataclass("Unresolved", [("value", "Missing")])(1),
    ],
    ids=repr,
)
def test_a_value_that_loses_nothing_is_accepted(model):
    assert problem_of(model) is None


@pytest.mark.parametrize(
    ("model", "stored", "fault"),
    [
        (Kennel(pets=[Animal()]), {"pets": None}, None),
        (Kennel(pets=[Animal()]), {"pets": [], "keepers": ["Ada"]}, None),
        (Kennel(pets=[Dog()]), {"pets": [{"name": "Rex"}]}, "holds a subclass"),
        (Box[list[Extras]](item=[Extras(pin=SecretStr("4711"))]), {"item": [{"pin": "**********"}]}, "holds a secret"),
    ],
    ids=["a first list", "an undeclared list", "a subclass that looks as stored", "a secret that looks as stored"],
)
def test_what_a_list_held_before_does_not_change_whether_it_is_refused(model, stored, fault):
    problem = problem_of(model, stored)
    assert fault in problem if fault else problem is None


class Charging(BaseModel):
    deposits: list[Deposit]

    def model_post_init(self, _context):
        self.deposits[0].cents += 1


class Draining(BaseModel):
    deposits: list[Deposit]

    def __init__(self, **fields):
        super().__init__(**fields)
        fields["deposits"].clear()


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("cls", [Charging, Draining])
def test_a_models_own_method_cannot_change_it_or_its_json_during_the_check(cls, is_stored):
    model = cls.model_construct(deposits=[Deposit(cents=5)])
    written = to_json(model)
    before = to_json(model)

    with suppress(LikelyMistake):
        MODELS.check(model, written, before if is_stored else None)

    assert to_json(model) == written == before


class Voucher(BaseModel):
    id: str
    pin: SecretStr | None = None


def shop(use, **options):
    app = IdempotentApp(database="shop", **options)
    vouchers, mail = app.container("vouchers", partition_key="/shop"), app.queue("mail")

    @app.on_queue("in", container=vouchers, partition="id", publishes=[mail])
    async def handle(voucher: Voucher, work):
        use(voucher, work, mail)

    return app


USES = [
    lambda voucher, work, mail: work.upsert(voucher),
    lambda voucher, work, mail: work.create({"id": "all", "vouchers": [voucher]}),
    lambda voucher, work, mail: work.upsert(dataclasses.make_dataclass("Holder", ["id", "item"])("held", voucher)),
    lambda voucher, work, mail: work.publish(mail.message(voucher)),
    lambda voucher, work, mail: work.publish(mail.message([{"voucher": voucher}])),
]


@pytest.mark.parametrize("use", USES)
async def test_every_way_to_store_or_publish_a_secret_fails(use):
    for strict in (True, False):
        harness = Harness(shop(use, strict=strict))
        with pytest.raises(LikelyMistake, match=r"Voucher\.pin holds a secret.*get_secret_value") as raised:
            await harness.send("in", {"id": "a", "pin": "4711"})
        assert "4711" not in str(raised.value)
        assert (await harness.documents("vouchers"), harness.published()) == ([], [])


async def test_a_model_that_is_not_read_back_can_be_published_but_not_stored():
    cls = create_model("Fees", id=(str, ...), fee_cents=(int, Field(0, serialization_alias="feeCents")))

    publishing = Harness(
        shop(lambda voucher, work, mail: work.publish(mail.message(cls(id="a", fee_cents=5))), strict=True)
    )
    assert await publishing.send("in", {"id": "a"}) == Processed(None)
    assert [each.body for each in publishing.published()] == [b'{"id":"a","feeCents":5}']

    storing = Harness(shop(lambda voucher, work, mail: work.upsert(cls(id="a", fee_cents=5)), strict=False))
    with pytest.raises(LikelyMistake, match=r"fee_cents.* write model_dump"):
        await storing.send("in", {"id": "a"})

    dumping = Harness(shop(lambda voucher, work, mail: work.upsert(cls(id="a").model_dump(mode="json", by_alias=True))))
    assert await dumping.send("in", {"id": "a"}) == Processed(None)


async def test_a_model_that_is_only_received_is_not_reported():
    harness = Harness(shop(lambda voucher, work, mail: work.upsert({"id": voucher.id}), strict=True))
    assert await harness.send("in", {"id": "a", "pin": "4711"}) == Processed(None)


async def test_a_result_is_checked():
    app = IdempotentApp(database="shop", strict=True)

    @app.on_queue("in", container=app.container("vouchers", partition_key="/shop"), partition="id")
    async def echo(message: dict, work):
        return Voucher(id="a", pin="4711") if message["id"] == "secret" else Swapped()

    harness = Harness(app)
    assert await harness.send("in", {"id": "alias"}) == Processed({"a": 1, "b": 2})
    with pytest.raises(LikelyMistake, match=r"Voucher\.pin"):
        await harness.send("in", {"id": "secret"})


async def test_a_latest_state_is_checked():
    app = IdempotentApp(database="shop", strict=True)

    @app.on_event_hub(
        "in", container=app.container("vouchers", partition_key="/shop"), partition="id", latest_state=True
    )
    def state(voucher: Voucher):
        return State(voucher, version=1)

    with pytest.raises(LikelyMistake, match=r"Voucher\.pin"):
        await Harness(app).send("in", {"id": "a", "pin": "4711"})


async def test_the_model_that_a_put_stores_is_checked():
    app = IdempotentApp(database="shop")
    vouchers = app.container("vouchers", partition_key="/id")
    app.resource("vouchers/{id}", name="voucher", container=vouchers, model=Voucher, writable=True)
    harness = Harness(app)

    assert "Voucher.pin" in await refusal(harness.request("PUT", "vouchers/a", {"id": "a", "pin": "4711"}))
    assert await harness.documents("vouchers") == []
