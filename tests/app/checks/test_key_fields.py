"""Tests that a field of any type, named in any option, either identifies messages or is refused at import."""

import dataclasses
import json
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path
from typing import Annotated, Literal, NewType, NotRequired, TypedDict
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, Field, HttpUrl, RootModel, SecretStr, create_model, v1
from pydantic_core import core_schema

from shared.app import Adapters, DeclarationError, IdempotentApp, Runtime
from shared.idempotency import Delivery, Duplicate, LikelyMistake, Processed, Rejected, TransientFailure, Versions
from shared.stores.memory import MemoryStore
from shared.testing import Harness, LikelyMistakeWarning
from tests.support.faulty_store import FaultyStore


class Email:
    """Like `EmailStr`, this class is only an annotation, and its values are plain strings."""

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        return core_schema.str_schema(pattern="@")


class Nested(BaseModel):
    code: str


class Serialized(Nested):
    @pydantic.model_serializer
    def as_text(self):
        return self.code


GUID = "0b5e1c4e-8f0a-4f7e-9d55-3f1f6f0c2a11"
NOON = "2026-01-31T12:00:00Z"
TEXT = {"partition", "identity", "entity_id", "entity"}
WHOLE = {"number", "identity", "versions", "strict", "entity"}
TYPES = {
    # The annotation, the value that is sent, the value that stored keys are made of, and the options that accept it.
    "str": (str, "1", "1", TEXT | WHOLE),
    "int": (int, 1, 1, WHOLE),
    "float": (float, 1.5, 1.5, {"number"}),
    "bool": (bool, True, None, set()),
    "bytes": (bytes, "a", b"a", {"identity"}),
    "Decimal": (Decimal, "1", "1", TEXT | WHOLE),
    "UUID": (UUID, GUID.upper(), GUID, TEXT),
    "UUID4": (pydantic.UUID4, GUID, GUID, TEXT),
    "date": (date, "2026-01-31", "2026-01-31", TEXT),
    "datetime": (datetime, "2026-01-31T12:00:00+00:00", NOON, TEXT | {"versions"}),
    "AwareDatetime": (pydantic.AwareDatetime, NOON, NOON, TEXT | {"versions"}),
    "time": (time, "12:00", "12:00:00", TEXT),
    "timedelta": (timedelta, "PT1S", None, set()),
    "Enum of str": (Enum("Colour", {"RED": "red"}), "red", "red", TEXT),
    "Enum of int": (Enum("Size", {"SMALL": 1}), 1, 1, WHOLE),
    "Enum of float": (Enum("Rate", {"LOW": 0.5}), 0.5, 0.5, {"number"}),
    "StrEnum": (StrEnum("Shape", ["ROUND"]), "round", "round", TEXT),
    "IntEnum": (IntEnum("Level", ["LOW"]), 1, 1, WHOLE),
    "Flag": (Flag("Access", ["READ"]), 1, 1, WHOLE),
    "Literal of str": (Literal["a", "b"], "a", "a", TEXT),
    "Literal of int": (Literal[1, 2], 1, 1, WHOLE),
    "NewType of str": (NewType("Code", str), "1", "1", TEXT | WHOLE),
    "NewType of int": (NewType("Count", int), 1, 1, WHOLE),
    "Annotated": (Annotated[int, Field(gt=0)], 1, 1, WHOLE),
    "Optional": (UUID | None, GUID, GUID, TEXT),
    "Optional float": (float | None, 1.5, 1.5, {"number"}),
    "HttpUrl": (HttpUrl, "https://A.example", "https://a.example/", TEXT - {"entity_id"}),
    "IPv4Address": (IPv4Address, "192.0.2.1", "192.0.2.1", TEXT),
    "IPv6Address": (IPv6Address, "::ffff:c000:201", "::ffff:192.0.2.1", TEXT),
    "IPvAnyAddress": (pydantic.IPvAnyAddress, "2001:DB8::1", "2001:db8::1", TEXT),
    "IPv4Network": (IPv4Network, "192.0.2.0/24", "192.0.2.0/24", TEXT - {"entity_id"}),
    "Path": (Path, "a.txt", "a.txt", TEXT),
    "SecretStr": (SecretStr, "a", None, set()),
    "RootModel of SecretStr": (RootModel[SecretStr], "a", None, set()),
    "RootModel of UUID": (RootModel[UUID], GUID, GUID, TEXT),
    "RootModel of int": (RootModel[int], 1, 1, WHOLE),
    "model": (Nested, {"code": "a"}, None, set()),
    "dict": (dict[str, str], {"code": "a"}, None, set()),
    "list": (list[str], ["a", "b"], ["a", "b"], {"identity"}),
    "Sequence": (Sequence[str], ["a"], ["a"], {"identity"}),
    "list of models": (list[Nested], [{"code": "a"}], None, set()),
    "tuple": (tuple[str, int], ["a", 1], ["a", 1], {"identity"}),
    "tuple with a float": (tuple[str, float], ["a", 1.5], None, set()),
    "set": (set[str], ["a"], None, set()),
}
OPAQUE = {
    # The values of these types are unknown at import, so they are never refused.
    "email": (Email, "a@b.example", "a@b.example", TEXT),
    "RootModel of timedelta": (RootModel[timedelta], 1, "PT1S", TEXT),
    "serialized model": (Serialized, {"code": "a"}, "a", TEXT),
}
OPTIONS = {
    "partition": {"partition": "value"},
    "number": {"partition": "value"},
    "identity": {"identity": "value"},
    "entity_id": {"entity_id": "value"},
    "versions": {"versions": Versions("value", entity="owner")},
    "strict": {"versions": Versions("value", entity="owner", strict=True)},
    "entity": {"versions": Versions(lambda _: 1, entity="value")},
}


def app_for(message_type, *, key="/p", document="made", strict=True, **options):
    app = IdempotentApp(database="d", strict=strict)

    @app.on_queue("q", container=app.container("c", partition_key=key), **{"partition": "owner"} | options)
    async def handle(message: message_type, work):
        (work.create if "entity_id" in options else work.upsert)({"id": document})
        return work.origin.partition, [repr(part) for part in work.origin.key.identity]

    return app


def message_with(annotation):
    return create_model("Message", owner=(str, ...), value=(annotation, ...))


@pytest.mark.parametrize("name", TYPES | OPAQUE)
async def test_each_option_either_refuses_a_type_or_recognises_a_copy(name):
    annotation, sent, read, accepted = (TYPES | OPAQUE)[name]
    message_type = message_with(annotation)
    for option, options in OPTIONS.items():
        arguments = {"key": "/p:number" if option == "number" else "/p", **options}
        if option not in accepted:
            if name in TYPES:
                with pytest.raises(DeclarationError, match=r"='value' (must be|is a secret).* or .*a property"):
                    app_for(message_type, **arguments)
            continue
        harness = Harness(app_for(message_type, document=read if option == "entity_id" else "made", **arguments))
        first, copy = [await harness.send("q", {"owner": "o", "value": sent}, message_id="m") for _ in range(2)]
        identity = (read if isinstance(read, list) else [read]) if option == "identity" else ["m"]
        partition = str(read) if "partition" in options else "o"
        assert (first, type(copy)) == (Processed([partition, list(map(repr, identity))]), Duplicate), option


async def test_an_entity_that_is_the_partition_may_have_any_type_that_the_partition_accepts():
    versions = Versions(lambda _: 1, entity="value")
    harness = Harness(app_for(message_with(float), key="/p:number", partition="value", versions=versions))

    assert isinstance(await harness.send("q", {"owner": "o", "value": 1.5}), Processed)


@pytest.mark.parametrize("annotation", [float, list[str]])
def test_each_part_of_an_identity_must_be_one_value(annotation):
    with pytest.raises(DeclarationError, match="identity='value' must be"):
        app_for(message_with(annotation), identity=("owner", "value"))


class Validated(BaseModel):
    owner: str
    value: float

    @pydantic.field_validator("value")
    @classmethod
    def as_text(cls, value):
        return str(value)


@dataclasses.dataclass
class Unchecked:
    owner: str
    value: float


@pytest.mark.parametrize(
    ("message_type", "options"),
    [
        (message_with(Annotated[float, AfterValidator(str)]), {}),
        (message_with(Annotated[float, AfterValidator(str)] | None), {}),
        (Validated, {}),
        (Unchecked, {"parse": lambda _: Unchecked("o", "1.5")}),
    ],
)
async def test_a_field_that_the_app_converts_is_accepted(message_type, options):
    app = app_for(message_type, identity="value", **options)
    assert await Harness(app).send("q", {"owner": "o", "value": 1.5}) == Processed(["o", ["'1.5'"]])


@pytest.mark.parametrize(("validator", "outcome"), [(str, Processed), (abs, Rejected)])
async def test_the_message_shows_whether_a_validator_converts_an_integer_partition(validator, outcome):
    app = app_for(message_with(Annotated[int, AfterValidator(validator)]), partition="value")
    assert isinstance(await Harness(app).send("q", {"owner": "o", "value": 7}), outcome)


async def test_a_secret_behind_a_property_fails_its_message():
    class Login(BaseModel):
        owner: str
        token: SecretStr

        @property
        def key(self):
            return str(self.token)

    body = {"owner": "o", "token": "hunter2"}
    with pytest.raises(LikelyMistake, match="reads as asterisks"):
        await Harness(app_for(Login, partition="key")).send("q", body)


@pydantic.dataclasses.dataclass
class PydanticDataclass:
    owner: str
    value: UUID = Field(default_factory=uuid4)


@dataclasses.dataclass
class AnnotatedDataclass:
    owner: str
    value: Annotated[UUID, Field(default_factory=uuid4)]


class AnnotatedDict(TypedDict):
    owner: str
    value: NotRequired[Annotated[UUID, Field(default_factory=uuid4)]]


@pytest.mark.parametrize("message_type", [PydanticDataclass, AnnotatedDataclass, AnnotatedDict])
async def test_a_generated_id_is_reported_but_works_if_it_is_sent(message_type):
    app = app_for(message_type, identity="value", strict=False)
    with pytest.warns(LikelyMistakeWarning, match="has a default factory"):
        harness = Harness(app)
    outcomes = [await harness.send("q", {"owner": "o", "value": GUID}) for _ in range(2)]
    assert [type(each) for each in outcomes] == [Processed, Duplicate]
    [report] = app.runtime.mistakes.reported
    assert "identity='value' has a default factory" in report
    with pytest.raises(DeclarationError, match="Make the field required"):
        app_for(message_type, identity="value")


class Old(v1.BaseModel):
    owner: str


async def test_a_pydantic_v1_model_needs_a_parse_function():
    with pytest.raises(DeclarationError, match=r"Old is a pydantic\.v1 model.* or pass parse="):
        app_for(Old, strict=False)
    app = app_for(Old, parse=lambda delivery: Old.parse_raw(delivery.body))
    assert isinstance(await Harness(app).send("q", {"owner": "o"}), Processed)


@pytest.mark.parametrize("field", ["price", "label"])
@pytest.mark.parametrize(
    ("number", "key"), [("1.10", "1.1"), ('"1.10"', "1.10"), ("0.12345678901234567890", "0.12345678901234567890")]
)
async def test_a_decimal_in_a_strict_model_keeps_its_released_key(field, number, key):
    class Quote(BaseModel, strict=True):
        price: Decimal

        @property
        def label(self):
            return str(self.price)

    app = IdempotentApp(database="d")

    @app.on_queue("q", container=app.container("c", partition_key="/p"), partition=field, identity=field)
    async def quote(message: Quote, work):
        return [work.origin.partition, work.origin.key.text, message.price]

    outcome = await Harness(app).send("q", b'{"price": %b}' % number.encode())
    assert outcome == Processed([key, key, number.strip('"')])


class StatementLine(BaseModel):
    account: pydantic.StrictStr
    amount: Decimal
    amounts: list[Decimal]
    wrapped: RootModel[Decimal]
    reference: str = ""

    @pydantic.model_validator(mode="after")
    def with_reference(self):
        self.reference = f"line-{self.amount}"
        return self


def line_consumer(store, **options):
    app = IdempotentApp(database="d")

    @app.on_queue("q", container=app.container("c", partition_key="/p"), **{"partition": "account"} | options)
    async def book(line: StatementLine, work):
        if "entity_id" in options:
            work.create({"id": line.reference})
        return [work.origin.partition, work.origin.key.text]

    return Runtime(app, {}, Adapters(store=lambda _: store)).consumers["q"].consumer


def line(number, account="a"):
    body = f'{{"account": "{account}", "amount": {number}, "amounts": [{number}], "wrapped": {number}}}'
    return Delivery(source="q", message_id="1", body=body.encode())


def as_version_0_2(delivery):
    """That version passed each number through a float."""
    return StatementLine.model_validate_json(json.dumps(json.loads(delivery.body)))


@pytest.mark.parametrize(
    ("option", "field"),
    [
        ("identity", "reference"),
        ("identity", "amounts"),
        ("identity", "wrapped"),
        ("partition", "reference"),
        ("entity_id", "reference"),
    ],
)
async def test_a_copy_is_a_duplicate_if_version_0_2_derived_another_key_from_a_decimal(option, field):
    store = MemoryStore("p")
    first = await line_consumer(store, parse=as_version_0_2, **{option: field}).consume(line("12.50"))
    copy = await line_consumer(store, **{option: field}).consume(line("12.50"))
    assert (type(first), type(copy), copy.result) == (Processed, Duplicate, first.result)


async def test_an_outage_that_begins_after_the_new_key_is_computed_does_not_hide_the_old_marker():
    store = MemoryStore("p")
    calls = []

    def partition(delivery):
        calls.append(delivery)
        if len(calls) == 2:
            raise TransientFailure("The registry is down.")
        return "a"

    await line_consumer(store, parse=as_version_0_2, identity="reference").consume(line("12.50"))
    copy = await line_consumer(store, identity="reference", partition=partition).consume(line("12.50"))
    assert isinstance(copy, Duplicate)


@pytest.mark.parametrize(
    ("number", "options", "calls"),
    [("12.50", {}, ["read", "commit"]), ("12.5", {}, ["commit"]), ("12.50", {"legacy_markers": False}, ["commit"])],
)
async def test_a_new_message_keeps_its_exact_key_and_costs_a_read_only_if_the_old_one_differs(number, options, calls):
    store = FaultyStore(MemoryStore("p"))
    outcome = await line_consumer(store, identity="reference", partition="reference", **options).consume(line(number))
    assert (outcome, store.calls) == (Processed([f"line-{number}"] * 2), calls)


async def test_another_message_under_the_old_key_does_not_make_a_message_a_duplicate():
    consumer = line_consumer(MemoryStore("p"), identity="reference", partition="reference")
    outcomes = [await consumer.consume(each) for each in (line("12.5"), line("12.50", account="b"))]
    assert [type(each) for each in outcomes] == [Processed, Processed]
