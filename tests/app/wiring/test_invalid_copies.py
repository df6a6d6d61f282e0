"""A copy of a committed message is a duplicate, even if the model of today's release rejects its body."""

from dataclasses import dataclass
from typing import Annotated, Literal, TypedDict
from uuid import UUID

import pydantic
import pytest
from pydantic import AliasPath, BaseModel, ConfigDict, Field, create_model, field_validator, model_validator
from pydantic.alias_generators import to_camel

from shared.idempotency import Duplicate, Processed, Reason, StoreCall, TransientFailure
from shared.stores.memory import MemoryStore

from ..releases import Releases, deliver, post

GUID = "6F9619FF-8B86-D011-B42D-00C04FC964FF"


class Plain(BaseModel):
    account: str


class Camel(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, frozen=True, str_to_lower=True, extra="forbid")
    account_id: str


class Converted(BaseModel):
    model_config = ConfigDict(strict=True)
    account: str
    ref: UUID

    @field_validator("account")
    @classmethod
    def trim(cls, value):
        return value.strip()


class Enveloped(BaseModel):
    account: str = Field(validation_alias=AliasPath("owners", 0))
    region: str = "eu"

    @model_validator(mode="before")
    @classmethod
    def unwrap(cls, content):
        return content["data"]

    @property
    def key(self):
        return f"{self.region}-{self.account}"


@dataclass(frozen=True, slots=True)
class Slotted:
    account: Annotated[UUID, Field(alias="Account")]


@pydantic.dataclasses.dataclass
class Validated:
    account: str = Field(alias="Account")


class Typed(TypedDict):
    account: UUID


class Cat(BaseModel):
    kind: Literal["cat"]
    account: str = Field(alias="owner")


def stricter(model):
    """Return the type with one more required field."""
    if issubclass(model, BaseModel):
        return create_model("Stricter", __base__=model, currency=(str, ...))
    if issubclass(model, dict):
        return TypedDict("Stricter", {**model.__annotations__, "currency": str})
    subclass = type("Stricter", (model,), {"__annotations__": {"currency": str}})
    make = pydantic.dataclasses.dataclass if model is Validated else dataclass
    return make(subclass, kw_only=True, frozen=model is Slotted)


def nested(model):
    return create_model("Order", payer=(model | None, ...))


CASES = {
    "a new required field": (Plain, stricter(Plain), {"account": "a"}, {}),
    "a stricter key field": (Plain, create_model("Long", account=(str, Field(min_length=5))), {"account": "a"}, {}),
    "aliases and configuration": (Camel, stricter(Camel), {"accountId": "A"}, {"partition": "account_id"}),
    "converted values": (Converted, stricter(Converted), {"account": " a ", "ref": GUID}, {"identity": "ref"}),
    "an envelope": (Enveloped, stricter(Enveloped), {"data": {"owners": ["a"]}}, {"partition": "key"}),
    "a dataclass": (Slotted, stricter(Slotted), {"Account": GUID}, {}),
    "a pydantic dataclass": (Validated, stricter(Validated), {"Account": "a"}, {}),
    "a TypedDict": (Typed, stricter(Typed), {"account": GUID}, {}),
    "a nested model": (
        nested(Camel),
        nested(stricter(Camel)),
        {"payer": {"accountId": "A"}},
        {"partition": "payer.account_id"},
    ),
    "a union": (Plain | Cat, stricter(Plain) | stricter(Cat), {"kind": "cat", "owner": "a"}, {}),
    "a partition function": (Plain, stricter(Plain), {"account": "a"}, {"partition": lambda _: "a"}),
}


@pytest.mark.parametrize(("old", "new", "body", "options"), CASES.values(), ids=CASES)
async def test_only_the_committed_message_is_a_duplicate(old, new, body, options):
    releases = Releases()
    before, after = (releases.deploy("queue", "in", model=model, **options) for model in (old, new))
    assert (await deliver(after, "in", body)).reason == Reason.MALFORMED
    assert await deliver(before, "in", body) == Processed(1)
    copy = await deliver(after, "in", body)
    assert (type(copy), copy.result) == (Duplicate, 1)


async def test_the_marker_inside_an_entity_is_found():
    async def create(message, work):
        work.create({"id": message.account})

    releases, options = Releases(), {"entity_id": "account", "handler": create}
    await deliver(releases.deploy("queue", "in", model=Plain, **options), "in")
    assert isinstance(await deliver(releases.deploy("queue", "in", model=stricter(Plain), **options), "in"), Duplicate)


async def test_a_retry_gets_the_first_response():
    releases = Releases()
    await post(releases.deploy("http", "rides", model=Plain), "rides")
    retry = await post(releases.deploy("http", "rides", model=stricter(Plain)), "rides")
    assert (retry.status_code, retry.get_body()) == (200, b"1")


async def test_another_invalid_body_with_the_same_id_stays_malformed():
    releases = Releases()
    await deliver(releases.deploy("queue", "in", model=Plain), "in")
    outcome = await deliver(releases.deploy("queue", "in", model=stricter(Plain)), "in", {"account": "a", "more": 1})
    assert (outcome.reason, outcome.description) == (Reason.MALFORMED, "currency: Field required")


@pytest.mark.parametrize(("body", "reads"), [({"account": "a"}, 1), ({"account": 7}, 0), ({}, 0), ([], 0)])
async def test_an_invalid_body_costs_a_read_only_if_it_has_a_key(body, reads):
    releases = Releases()
    outcome = await deliver(releases.deploy("queue", "in", model=stricter(Plain)), "in", body)
    assert (outcome.reason, sum(isinstance(each, StoreCall) for each in releases.events)) == (Reason.MALFORMED, reads)


async def test_it_is_not_rejected_while_its_marker_cannot_be_read(monkeypatch):
    async def unavailable(*_, **__):
        raise TransientFailure("The database is down.")

    releases = Releases()
    monkeypatch.setattr(type(releases.store), "read", unavailable)
    with pytest.raises(TransientFailure):
        await deliver(releases.deploy("queue", "in", model=stricter(Plain)), "in")


async def test_a_lagging_replica_does_not_hide_the_marker():
    class Lagging(MemoryStore):
        async def latest_bookmark(self, partition):
            return "latest"

        async def read(self, partition, id, *, bookmark=None):
            return await super().read(partition, id) if bookmark else None

    releases = Releases()
    releases.store = Lagging("account")
    await deliver(releases.deploy("queue", "in", model=Plain), "in")
    assert isinstance(await deliver(releases.deploy("queue", "in", model=stricter(Plain)), "in"), Duplicate)
