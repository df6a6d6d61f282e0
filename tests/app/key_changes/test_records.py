"""Pins the text of each form of key record. Users' topology.json files hold these texts, so they must never change."""

from enum import IntEnum
from typing import Annotated, Any, Literal, NewType
from uuid import UUID

import azure.functions as func
import pytest
from pydantic import AfterValidator, AliasChoices, AliasPath, BaseModel, Field, StringConstraints, model_validator

from shared.app import IdempotentApp, declarations_of
from shared.app.key_changes.records import key_records
from shared.idempotency import Effect, Ignore, Include, Versions
from shared.idempotency.keys.selectors import ApplicationProperty, BodyField, EventAttribute, Header, SystemProperty

type Reference = NewType("Reference", UUID)
DEFAULTS = {
    "container": "accounts",
    "source": "payments",
    "identity": "message id",
    "fingerprint": "whole body",
    "partition": "field account: str",
}


def clean(value):
    return value


class Person(BaseModel, str_to_upper=True):
    code: str


class Company(BaseModel):
    code: int


class Payment(BaseModel):
    account: str
    revision: int
    reference: Reference
    either: int | str | None
    anything: Any
    currency: Literal["EUR", "USD"] = "EUR"
    priority: IntEnum("Priority", "low high")
    aliased: str = Field(validation_alias=AliasChoices("Id", AliasPath("ids", 0)))
    trimmed: Annotated[str, StringConstraints(strip_whitespace=True, to_lower=True)]
    validated: Annotated[str, AfterValidator(clean)]
    optional: Annotated[str, AfterValidator(clean)] | None
    checked: str
    payer: Annotated[Person | Company, AfterValidator(clean)]
    extras: dict

    @model_validator(mode="after")
    def check(self):
        self.checked = self.checked.lower()
        return self

    @property
    def label(self):
        return f"{self.account}-{self.revision}"


async def pay(message: Payment, work): ...


async def refund(message: Payment, work): ...


@pytest.fixture
def app():
    return IdempotentApp(database="bank")


@pytest.fixture
def place(app):
    return {"container": app.container("accounts", partition_key="/account"), "partition": "account"}


def records(app):
    """A function's name stands for its digest, which test_code_digest.py pins."""
    return key_records(declarations_of(app), lambda function: f"<{function.__name__}>")


@pytest.mark.parametrize(
    ("selector", "text"),
    [
        ("reference", "field reference: UUID"),
        ("either", "field either: int | str"),
        ("anything", "field anything: any JSON value"),
        ("extras.a.b", "field extras.a.b: any JSON value"),
        ("currency", 'field currency: str; default "EUR"'),
        ("priority", "field priority: int"),
        ("aliased", "field Id|ids.0: str"),
        ("trimmed", "field trimmed: str; strip_whitespace; to_lower"),
        ("validated", "field validated: str; validator <clean>"),
        ("optional", "field optional: str; validator <clean>"),
        ("checked", "field checked: str; model validator <check>"),
        ("payer.code", "field payer.code: str; to_upper; validator <clean> or payer.code: int; validator <clean>"),
        ("label", "field label: property <label> of (account: str, revision: int)"),
        (("account", clean), "field account: str, function <clean>"),
        (BodyField("source.lsn"), "body field 'source.lsn'"),
        (ApplicationProperty("Id"), "application property 'Id'"),
        (SystemProperty("message-id"), "system property 'message-id'"),
    ],
)
def test_a_selector(app, place, selector, text):
    app.on_queue("payments", identity=selector, **place)(pay)
    assert records(app) == {"payments": DEFAULTS | {"identity": text}}


@pytest.mark.parametrize(
    ("options", "entries"),
    [
        ({}, {}),
        ({"parse": clean}, {"partition": "field account: str after parse= <clean>"}),
        ({"entity_id": "reference"}, {"entity_id": "field reference: UUID"}),
        ({"fingerprint": Ignore("revision", "payer.code")}, {"fingerprint": "Ignore(payer.code, revision)"}),
        ({"fingerprint": Include("revision")}, {"fingerprint": "Include(revision)"}),
        ({"meaning": clean}, {"meaning": "function <clean>"}),
        ({"versions": Versions("revision", entity="account")}, {"versions": "field revision: int"}),
        (
            {"versions": Versions(of="revision", entity="reference")},
            {"versions": "field revision: int", "versions entity": "field reference: UUID"},
        ),
        ({"effects": [Effect(name="mail"), Effect(name="charge")]}, {"effects": "charge, mail"}),
        ({"ignore": ["Ping", "Audit"]}, {"ignored types": '["Audit", "Ping"]'}),
        (
            {"subject": "Paid", "subject_from": BodyField("type")},
            {"types": '["Paid"]', "types from": "body field 'type'"},
        ),
    ],
)
def test_an_option(app, place, options, entries):
    app.on_queue("payments", **options, **place)(pay)
    assert records(app) == {"payments": DEFAULTS | entries}


def test_handlers_that_differ(app, place):
    app.on_queue("payments", subject="Paid", identity="reference", **place)(pay)
    app.on_queue("payments", subject="Refunded", **place)(refund)

    by_type = {"identity for Paid": "field reference: UUID", "identity for Refunded": "message id"}
    shared = {part: text for part, text in DEFAULTS.items() if part != "identity"}
    assert records(app) == {"payments": shared | by_type | {"types": '["Paid", "Refunded"]'}}


@pytest.mark.parametrize(
    ("decorator", "arguments", "options", "name", "entries"),
    [
        ("on_subscription", ["payments", "ledger"], {}, "payments/ledger", {}),
        ("on_event_hub", ["payments"], {}, "payments/$Default", {}),
        (
            "on_http",
            ["pay/{account}"],
            {"name": "pay", "caller": clean},
            "pay",
            {
                "source": "pay/{account}",
                "trigger": "http",
                "partition": "route parameter 'account'",
                "caller": "function <clean>",
            },
        ),
        (
            "on_webhook",
            ["payments"],
            {"identity": Header("X-Id")},
            "payments",
            {"trigger": "webhook", "identity": "header 'X-Id'"},
        ),
        (
            "on_webhook",
            ["payments"],
            {"partition": EventAttribute("subject")},
            "payments",
            {"trigger": "webhook", "partition": "event attribute 'subject'"},
        ),
    ],
)
def test_a_trigger(app, place, decorator, arguments, options, name, entries):
    getattr(app, decorator)(*arguments, **place | options)(pay)
    assert records(app) == {name: DEFAULTS | entries}


def test_a_timer(app, place):
    app.on_timer("0 0 * * * *", name="hourly", container=place["container"], parse=clean)(pay)
    assert records(app) == {"hourly": {"container": "accounts"}}


def test_a_once_function(app, place):
    @app.service_bus_queue_trigger("message", queue_name="mails", connection="ServiceBusConnection")
    @app.once(name="mail", container=place["container"], identity=clean, fingerprint=clean, in_doubt="repeat")
    def mail(message: func.ServiceBusMessage): ...

    expected = {"container": "accounts", "identity": "function <clean>", "fingerprint": "function <clean>"}
    assert records(app) == {"mail": expected}
