"""Tests that a stored or published model is reported exactly if it does not come back equal through the same model."""

import dataclasses
import json
from collections.abc import Sequence
from dataclasses import InitVar, dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from inspect import signature
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID, uuid4

import pydantic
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
    computed_field,
    create_model,
    field_serializer,
    field_validator,
    model_serializer,
    model_validator,
)
from pydantic.alias_generators import to_camel

from shared import Malformed
from shared.app import DeclarationError, IdempotentApp
from shared.app.checks.round_trip import problems_of
from shared.app.messages.parsing import body_parser, encode_body
from shared.app.wiring.runtime import Runtime
from shared.idempotency import LikelyMistake, Processed, State
from shared.testing import Harness


def reported(model):
    return {problem.split()[0] for problem in problems_of(model)}


def comes_back(model):
    try:
        return body_parser(type(model))(encode_body(model)[0]) == model
    except Malformed:
        return False


class Animal(BaseModel):
    name: str = "Rex"


class Dog(Animal):
    breed: str = "collie"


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
    base = draw(st.sampled_from([BaseModel, BaseModel, Computing, Preparing]))
    configured = type("Base", (base,), {"model_config": ConfigDict(**draw(st.sampled_from(CONFIGS)))})
    cls = create_model(f"Model{depth}", __base__=configured, **fields)
    rows = range(max(map(len, columns.values())))
    inputs = [{name: values[row % len(values)] for name, values in columns.items()} for row in rows]
    return cls, [cls.model_validate(each, by_alias=False, by_name=True) for each in inputs]


@settings(max_examples=300)
@given(models())
def test_a_model_is_reported_exactly_if_some_value_does_not_come_back(generated):
    _, instances = generated
    reports = [problem for each in instances for problem in problems_of(each)]
    assert bool(reports) == (not all(map(comes_back, instances))), reports


@pytest.mark.parametrize(("kind", "values"), TYPES)
def test_each_type_is_judged_correctly_on_its_own(kind, values):
    cls = create_model("Model", value=(kind, ...))
    instances = [cls(value=each) for each in values]
    assert set().union(*map(reported, instances)) == (set() if all(map(comes_back, instances)) else {"Model.value"})


class Login(BaseModel):
    pin: SecretStr | None = None


class Hidden(BaseModel):
    fee: int = Field(0, validation_alias="Fee")
    rules: Json[list[int]] | None = None
    logins: list[Login] = []
    parent: "Hidden | None" = None


class Closed(Computing, extra="forbid"):
    pass


class Open(Computing, extra="allow"):
    pass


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


@pydantic.dataclasses.dataclass
class Aliased:
    fee: int = Field(0, alias="Fee")


@dataclass
class Event:
    seed: InitVar[int]
    at: Point
    login: Login | None = None


@dataclass
class Stamped:
    id: UUID = field(init=False, default_factory=uuid4)


@pytest.mark.parametrize(
    ("model", "fields"),
    [
        (Hidden(), {"Hidden.fee", "Hidden.rules", "Login.pin"}),
        (Closed(), {"Closed.total"}),
        (Open(), set()),
        (Extras(pin=SecretStr("4711")), {"Extras.model_extra"}),
        (Swapped(), {"Swapped.a", "Swapped.b"}),
        (Envelope(payload=Dog()), {"Envelope.payload"}),
        (Envelope(details={"logins": [Login()]}), {"Login.pin"}),
        (Wallet([]), {"Card.number"}),
        (Aliased(), {"Aliased.fee"}),
        (Event(1, Point3(1)), {"Event.seed", "Event.at", "Login.pin"}),
        (Stamped(), {"Stamped.id"}),
    ],
)
def test_a_report_names_the_class_and_the_field_even_if_this_instance_hides_the_fault(model, fields):
    assert reported(model) == fields


@pytest.mark.skipif("exclude_if" not in signature(computed_field).parameters, reason="This pydantic is too old.")
def test_a_computed_field_that_can_be_excluded_is_reported_in_an_open_model():
    class Cart(BaseModel, extra="allow"):
        @computed_field(exclude_if=lambda discount: not discount)
        def discount(self) -> int:
            return 5

    [report] = problems_of(Cart())
    assert report.startswith("Cart.discount is a computed field with exclude_if")


class Labelled(TypedDict):
    pin: Revealed
    anything: Any


class Intended(BaseModel):
    excluded: SecretStr = Field(exclude=True)
    masked: SecretStr
    pet: SerializeAsAny[Animal]
    labelled: Labelled
    either: Animal | Point
    cents: Annotated[int, AfterValidator(lambda euros: euros * 100)]
    kind: Literal["intended"] = Field("intended", serialization_alias="@type")
    untyped: Any = DAY
    _private: UUID = PrivateAttr(default_factory=uuid4)

    @field_serializer("masked")
    def last_digit(self, secret):
        return secret.get_secret_value()[-1]


class Summarized(Login):
    @model_serializer
    def summary(self):
        return {}


class Overridden(Login):
    def model_dump(self, **_):
        return {}


class Repaired(Computing, extra="forbid"):
    fee: int = Field(0, serialization_alias="Fee")
    rules: Json[list[int]]

    @model_validator(mode="before")
    @classmethod
    def accept_own_output(cls, data):
        return {name.lower(): value for name, value in data.items() if name != "total"}

    @field_validator("rules", mode="before")
    @classmethod
    def accept_a_list(cls, rules):
        return rules if isinstance(rules, str) else json.dumps(rules)


@dataclass
class Derived:
    net: int
    gross: int = field(init=False, default=0)

    def __post_init__(self):
        self.gross = self.net * 2


@dataclass
class Unresolved:
    value: "Missing"  # noqa: F821


@pytest.mark.parametrize(
    "model",
    [
        Intended(
            excluded="1",
            masked="2",
            pet=Dog(),
            labelled={"pin": "4", "anything": 5},
            either=Point(6),
            cents=7,
        ),
        Summarized(),
        Overridden(),
        Repaired(fee=250, rules=[1]),
        Derived(1),
        Unresolved(1),
        Computing(),
        Envelope(details={"pet": Dog(), "at": Point3(1), "aliased": Aliased()}),
    ],
    ids=lambda model: type(model).__name__,
)
def test_what_the_author_asked_for_is_not_reported(model):
    assert problems_of(model) == []


def test_behind_a_validator_a_default_or_empty_value_does_not_settle_the_question():
    class Prepared(Preparing, ser_json_bytes="hex"):
        fee: int = Field(0, validation_alias="Fee")
        scan: bytes

    assert reported(Prepared(Fee=0, scan=b"")) == set()
    assert reported(Prepared(Fee=250, scan=b"ab")) == {"Prepared.fee", "Prepared.scan"}


def test_bytes_are_judged_by_the_encoding_that_pydantic_really_uses():
    class Scans(BaseModel, ser_json_bytes="hex", val_json_bytes="hex"):
        pages: Sequence[bytes]

    for model in (Scans(pages=[b"ab"]), Box[Scans](item=Scans(pages=[b"ab"]))):
        assert reported(model) == (set() if comes_back(model) else {"Scans.pages"})


def test_a_subclass_is_found_although_it_is_defined_after_the_first_message():
    class Line(BaseModel):
        pass

    class Order(BaseModel):
        lines: list[Line]

    assert reported(Order(lines=[Line()])) == set()
    gift = create_model("Gift", __base__=Line, note=(str, ""))
    assert reported(Order(lines=[Line(), gift()])) == {"Order.lines"}
    assert reported(Order(lines=[Line()])) == set()


@pytest.mark.parametrize(("kind", "reads"), [(Animal, 0), (Animal | str | date, 0), (Animal | Point, 1)])
def test_a_model_is_read_back_only_if_its_schema_leaves_a_doubt_and_then_only_once(kind, reads):
    validated = []
    counted = Annotated[int, AfterValidator(lambda number: validated.append(number) or number)]
    home = create_model("Home", pet=(kind, ...))
    street = create_model("Street", number=(counted, ...), homes=(list[home], ...))
    model = street(number=1, homes=[home(pet=Animal()) for _ in range(50)])
    validated.clear()

    assert problems_of(model) == []
    assert len(validated) == reads


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (UUID | str, UUID(int=1)),
        (str | date, DAY),
        (date | datetime, datetime(2026, 1, 31, 0)),
        (float | Decimal, Decimal("0.1")),
        (Animal | Point | str | UUID, UUID(int=1)),
    ],
)
def test_a_union_of_values_is_accepted(kind, value):
    assert reported(create_model("Model", value=(kind, ...))(value=value)) == set()


class Deposit(BaseModel):
    cents: int = Field(gt=0)


class Correction(BaseModel):
    cents: int


def test_a_value_is_judged_alike_whatever_the_worker_has_written_before():
    entry = create_model("Entry", change=(Deposit | Correction, ...))
    ambiguous = entry(change=Correction(cents=5))
    distinct = entry(change=Correction(cents=-5))

    assert list(map(reported, [ambiguous, distinct, ambiguous])) == [{"Entry.change"}, set(), {"Entry.change"}]


def test_a_result_is_reported_only_for_what_is_not_written():
    assert [problem.split()[0] for problem in problems_of(Hidden(), is_read_back=False)] == ["Login.pin"]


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
async def test_every_message_that_stores_or_publishes_the_class_fails(use):
    for strict in (True, False):
        harness = Harness(shop(use, strict=strict))
        with pytest.raises(LikelyMistake, match=r"Voucher\.pin holds a secret.*get_secret_value") as raised:
            await harness.send("in", {"id": "a", "pin": "4711"})
        assert "4711" not in str(raised.value)
        assert (await harness.documents("vouchers"), harness.published()) == ([], [])


async def test_a_model_that_is_not_read_back_can_be_published_but_not_stored():
    cls = create_model("Fees", id=(str, ...), fee_cents=(int, Field(0, serialization_alias="feeCents")))

    publishing = Harness(shop(lambda voucher, work, mail: work.publish(mail.message(cls(id="a"))), strict=True))
    assert await publishing.send("in", {"id": "a"}) == Processed(None)
    assert [each.body for each in publishing.published()] == [b'{"id":"a","feeCents":0}']

    storing = Harness(shop(lambda voucher, work, mail: work.upsert(cls(id="a")), strict=False))
    with pytest.raises(LikelyMistake, match=r"Fees\.fee_cents.* write model_dump"):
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
        return Voucher(id="a") if message["id"] == "secret" else Swapped()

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
        await Harness(app).send("in", {"id": "a"})


def with_resource(strict=False, **options):
    app = IdempotentApp(database="shop", strict=strict)
    vouchers = app.container("vouchers", partition_key="/id")
    app.resource("vouchers/{id}", name="voucher", container=vouchers, model=Voucher, **options)
    return app


def test_the_model_that_a_put_stores_is_reported_at_import_to_each_runtime():
    for _ in range(2):
        (problem,) = Runtime(with_resource(writable=True), {}).mistakes.reported
        assert problem.startswith("Resource 'voucher': Voucher.pin")
    with pytest.raises(DeclarationError, match=r"Resource 'voucher': Voucher\.pin"):
        with_resource(strict=True, writable=True).get_functions()


@pytest.mark.parametrize("options", [{}, {"read": lambda name, body: {"id": name}}])
def test_a_model_that_a_resource_only_shows_is_not_reported(options):
    assert Runtime(with_resource(**options), {}).mistakes.reported == []
