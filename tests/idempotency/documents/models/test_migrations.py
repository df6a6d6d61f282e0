"""A validator can migrate old documents. Its old fields go, and another service's fields stay."""

from dataclasses import dataclass, field
from itertools import count
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import AliasChoices, BaseModel, BeforeValidator, Field, field_validator, model_validator

from shared.idempotency import LikelyMistake

from .merging import in_model, merged, rewritten

OLD = {"mail": "ann@example.com", "tier": "gold"}
NEW = {"email": "ann@example.com", "tier": "gold"}


def rename(stored):
    if isinstance(stored, dict) and "mail" in stored:
        stored["email"] = stored.pop("mail")
    return stored


class Contact(BaseModel):
    email: str


@dataclass
class PlainContact:
    email: str


def validated_by(function, **config):
    class Profile(Contact, **config):
        upgrade = model_validator(mode="before")(staticmethod(function))

    return Profile


class Wrapping(Contact):
    @model_validator(mode="wrap")
    @classmethod
    def upgrade(cls, stored, handler):
        return handler(rename(stored))


def read_and_written(model, stored, **changes):
    return merged(model.model_validate(dict(stored)).model_copy(update=changes), stored)


@pytest.mark.parametrize("model", [validated_by(rename), validated_by(rename, extra="allow"), Wrapping])
def test_a_renamed_field_goes_and_other_fields_stay(model):
    assert read_and_written(model, OLD, email="bo@example.com") == {"email": "bo@example.com", "tier": "gold"}


def test_a_pydantic_dataclass_can_migrate():
    @pydantic.dataclasses.dataclass
    class Profile:
        email: str
        upgrade = model_validator(mode="before")(staticmethod(rename))

    assert merged(Profile("bo@example.com"), OLD) == {"email": "bo@example.com", "tier": "gold"}


def test_a_model_that_forbids_further_fields_can_migrate():
    assert read_and_written(validated_by(rename, extra="forbid"), {"mail": "a"}) == {"email": "a"}


def test_a_model_that_forbids_further_fields_keeps_no_null():
    class Closed(Contact, extra="forbid"): ...

    assert merged(Closed(email="a"), {"email": "a", "tier": None}) == {"email": "a"}


def test_a_field_that_a_validator_removes_by_name_is_deleted():
    model = validated_by(lambda stored: {name: value for name, value in stored.items() if name != "fax"})
    assert read_and_written(model, NEW | {"fax": "1"}) == NEW
    assert rewritten(list[model], [NEW | {"fax": "1"}]) == [NEW]


def test_a_validator_that_selects_its_fields_deletes_no_others():
    model = validated_by(lambda stored: {"email": stored.get("email") or stored["mail"]})
    assert read_and_written(model, OLD) == OLD | NEW


def test_a_validator_that_selects_its_fields_can_leave_out_a_default():
    class Noted(validated_by(lambda stored: {"email": stored["mail"]} if "mail" in stored else stored)):
        note: str | None = None

    assert read_and_written(Noted, OLD) == OLD | NEW | {"note": None}


def test_a_nested_validator_that_selects_its_fields_is_named_in_the_refusal():
    selecting = validated_by(lambda stored: {"email": stored.get("email") or stored["mail"]})
    with pytest.raises(LikelyMistake, match="remove each field that it migrates"):
        rewritten(selecting, {"mail": "a"}, lambda part: setattr(part, "email", "b"))


def test_a_validator_that_converts_every_name_renames_no_undeclared_field():
    model = validated_by(lambda stored: {name.lower(): value for name, value in stored.items()})
    assert read_and_written(model, {"email": "a", "doorCode": "1234"}) == {"email": "a", "doorCode": "1234"}


def test_a_validator_that_would_undo_a_change_is_refused_until_it_removes_the_old_field():
    copying = validated_by(lambda stored: stored | {"email": stored["mail"]} if "mail" in stored else stored)
    with pytest.raises(LikelyMistake, match="remove each field that it migrates") as refusal:
        read_and_written(copying, OLD, email="bo@example.com")
    assert "example.com" not in str(refusal.value)

    assert read_and_written(validated_by(rename), OLD, email="bo@example.com")["email"] == "bo@example.com"


def test_a_validator_that_would_refill_a_cleared_field_is_refused():
    def fall_back(stored):
        values = {name: value for name, value in stored.items() if value is not None}
        return {"email": values["mail"]} | values if "mail" in values else values

    class Clearable(validated_by(fall_back)):
        email: str | None = None

    with pytest.raises(LikelyMistake, match="would not be read back"):
        read_and_written(Clearable, OLD, email=None)


def test_a_nested_validator_that_would_apply_a_kept_field_again_is_refused():
    adding = validated_by(lambda stored: stored | {"email": stored["email"] + stored.get("domain", "")})
    with pytest.raises(LikelyMistake, match=r"\['domain'\]"):
        rewritten(adding, {"email": "ann", "domain": "@example.com"})


def test_a_validator_can_set_a_new_value_each_time():
    reads = count()

    class Stamped(validated_by(lambda stored: rename(stored) | {"stamp": next(reads)})):
        stamp: int

    assert read_and_written(Stamped, OLD) == NEW | {"stamp": 0}


def test_a_validator_can_migrate_a_tag():
    class Versioned(validated_by(lambda stored: rename(stored) | {"version": 2})):
        version: Literal[2]

    assert read_and_written(Versioned, OLD | {"version": 1}) == NEW | {"version": 2}


MIGRATED = {
    "by its own validator": validated_by(rename),
    "by its outer model": Annotated[Contact, BeforeValidator(rename)],
    "a dataclass": Annotated[PlainContact, BeforeValidator(rename)],
}
migrated_contacts = pytest.mark.parametrize("contact", MIGRATED.values(), ids=MIGRATED)


@migrated_contacts
def test_an_untouched_nested_value_is_migrated(contact):
    assert rewritten(contact, OLD) == NEW


@migrated_contacts
def test_moved_items_are_migrated(contact):
    stored = [OLD, {"email": "bo@example.com", "tier": "silver"}]
    assert rewritten(list[contact], stored, list.reverse) == [stored[1], NEW]


@migrated_contacts
def test_a_changed_nested_value_can_drop_its_old_field(contact):
    assert rewritten(contact, {"mail": "a"}, lambda part: setattr(part, "email", "b")) == {"email": "b"}


@migrated_contacts
def test_a_changed_nested_value_inherits_no_other_field(contact):
    with pytest.raises(LikelyMistake, match=r"\['tier'\]"):
        rewritten(contact, OLD, lambda part: setattr(part, "email", "b"))


class Anonymous(BaseModel):
    is_guest: bool = True


@pytest.mark.parametrize("annotation", [Any, Wrapping | Anonymous], ids=["untyped", "in a union"])
def test_a_value_that_lacks_a_required_field_until_it_is_migrated_is_of_the_same_class(annotation):
    assert merged(in_model(annotation, Wrapping(email=NEW["email"])), {"part": OLD}) == {"part": NEW}


@pytest.mark.filterwarnings("ignore::pydantic.PydanticDeprecatedSince20")
@pytest.mark.parametrize(
    "decorator",
    [lambda: field_validator("contact", mode="before"), lambda: pydantic.validator("contact", pre=True)],
    ids=["field_validator", "validator"],
)
@pytest.mark.parametrize("name", ["contact", "Contact"])
def test_a_field_validator_can_migrate(decorator, name):
    class Customer(BaseModel):
        contact: Contact = Field(alias=name)

        @decorator()
        @classmethod
        def upgrade(cls, stored):
            return rename(dict(stored))

    assert read_and_written(Customer, {name: OLD}) == {name: NEW}


def test_a_migration_is_not_confused_by_defaults():
    @dataclass
    class NumberedContact(PlainContact):
        id: UUID = field(default_factory=uuid4)

    class Customer(BaseModel):
        settings: dict[str, str] = {"language": "en"}
        contact: Annotated[NumberedContact, BeforeValidator(rename)]

    customer = Customer(contact=dict(OLD))
    assert merged(customer, {"contact": OLD})["contact"] == NEW | {"id": str(customer.contact.id)}


def test_a_validator_that_selects_the_fields_of_a_renamed_member_deletes_no_others():
    class Customer(BaseModel):
        contact: Annotated[Contact, BeforeValidator(lambda stored: {"email": stored["email"]})] = Field(
            validation_alias=AliasChoices("contact", "owner")
        )

    assert read_and_written(Customer, {"owner": NEW}) == {"contact": NEW}


def test_a_value_that_a_validator_moves_takes_its_undeclared_fields_along():
    class Customer(BaseModel):
        contacts: list[Contact]

        @model_validator(mode="before")
        @classmethod
        def upgrade(cls, stored):
            if "contact" in stored:
                stored["contacts"] = [stored.pop("contact")]
            return stored

    assert read_and_written(Customer, {"contact": NEW}) == {"contacts": [NEW]}


def test_a_value_that_a_validator_puts_in_a_list_keeps_its_undeclared_fields():
    listed = Annotated[list[Contact], BeforeValidator(lambda value: [value] if isinstance(value, dict) else value)]
    assert rewritten(listed, NEW) == [NEW]


@pytest.mark.parametrize(
    "convert",
    [
        lambda stored: Contact(**stored),
        lambda stored: {"email": stored["email"]},
        lambda stored: {name: value.strip() for name, value in stored.items()},
    ],
    ids=["builds the instance", "selects fields", "trims every value"],
)
def test_a_field_validator_leaves_undeclared_fields_as_they_are(convert):
    class Customer(BaseModel):
        contact: Contact
        converted = field_validator("contact", mode="before")(staticmethod(convert))

    stored = {"contact": {"email": "a", "note": " x "}}
    assert read_and_written(Customer, stored) == stored
