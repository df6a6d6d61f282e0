"""Tests that common mistakes in an app are reported with their cause, and that `Harness` simulates time correctly."""

import hmac
import json
from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated
from uuid import UUID

import pytest
from idempotent_consumers import (
    BodyField,
    Duplicate,
    Include,
    Occurrence,
    OutboxMessage,
    Reason,
    Refused,
    Rejected,
    UnitOfWork,
)
from idempotent_consumers.app import DeclarationError, StripeSignature
from idempotent_consumers.testing import Harness, Request, verify
from pydantic import BaseModel, BeforeValidator, Field, RootModel, create_model, model_validator

from shared.app import Every

from .apps import add, bank, body, deposit, queue_app

NOW = datetime(2026, 1, 1, 7, tzinfo=UTC)


async def test_a_manual_timer_run_is_the_latest_scheduled_one():
    app, required_options = bank()
    every = Every(timedelta(days=1), offset=timedelta(hours=6))

    @app.on_timer("0 0 6 * * *", name="daily", container=required_options["container"], every=every)
    async def daily(occurrence: Occurrence, work):
        return occurrence.due.hour

    harness = Harness(app, now=NOW)
    await harness.run_timer("daily", NOW.replace(hour=6))
    assert [(type(each), each.result) for each in await harness.run_timer("daily")] == [(Duplicate, 6)]


@pytest.mark.parametrize(
    "value",
    [
        *(NOW.replace(tzinfo=zone) for zone in (UTC, None, timezone(timedelta(hours=2)))),
        NOW.replace(microsecond=5000),
        NOW.date(),
        time(9, tzinfo=UTC),
        Decimal("1.50"),
        UUID(int=1),
    ],
)
async def test_find_matches_a_value_whether_it_was_written_from_a_model_or_a_dict(value):
    model = create_model("Visit", id=(str, ...), value=(type(value), ...))

    async def handler(message: dict, work):
        work.create({"id": "staged", "value": value})
        return [each["id"] for each in await work.find({"value": value})]

    harness = Harness(queue_app(handler))
    await harness.seed("accounts", "a", model(id="model", value=value), {"id": "other", "value": "x"})
    assert (await harness.send("in", body())).result == ["model", "staged"]


async def test_verify_finds_a_reused_outgoing_id():
    app, required_options = bank()
    events = app.topic("events")
    app.on_subscription(events, "totals", **required_options)(deposit)

    @app.on_queue("in", **required_options, publishes=[events])
    async def forward(message: dict, work):
        work.publish(events.message(message, message_id=message["account"]))

    with pytest.raises(AssertionError, match=r"that it published.\n.*FingerprintMismatch"):
        await verify(app, [("in", body(5)), ("in", body(7))], schedules=0)


async def test_verify_counts_outcomes():
    async def handler(message: dict, work):
        if await add(work, 1) > 1:
            raise Refused("Sold out.")

    result = await verify(queue_app(handler), [("in", body())] * 2, schedules=0)
    assert result.outcomes.keys() == {"Processed", "Duplicate", "Refused"}
    assert result.outcomes["Refused"] >= result.schedules >= result.outcomes["Processed"]


@dataclass
class Line:
    sku: str


class Order(BaseModel):
    account: str
    order_lines: list[Line] | None = Field(alias="lines")
    details: dict


class OpenOrder(Order, extra="allow"):
    pass


class WrappedOrder(Order):
    @model_validator(mode="before")
    @classmethod
    def unwrap(cls, value):
        return value["message"]


class RootOrder(RootModel[Order]):
    @property
    def account(self):
        return self.root.account


ConvertedOrder = Annotated[Order, BeforeValidator(lambda value: value["message"])]


def including(model, field, **options):
    async def handler(message: model, work):
        pass

    return queue_app(handler, fingerprint=Include("account", field), **options)


@pytest.mark.parametrize(
    ("wrong", "right"), [("detail.x", "details.x"), ("order_lines", "lines"), ("lines.skew", "/lines/sku")]
)
def test_included_fields_are_checked_where_the_model_describes_the_body(wrong, right):
    with pytest.raises(DeclarationError, match="no JSON field"):
        including(Order, wrong)
    including(Order, right)
    including(Order, wrong, parse=lambda delivery: None)
    for model in (dict, OpenOrder, WrappedOrder, ConvertedOrder, Order | dict, RootOrder):
        including(model, wrong)


def test_an_included_field_of_a_dataclass_goes_by_its_alias():
    aliased = make_dataclass("Aliased", [("account", str), ("fee", Annotated[int, Field(alias="feeCents")])])

    including(aliased, "feeCents")
    with pytest.raises(DeclarationError, match="no JSON field 'fee'"):
        including(aliased, "fee")


async def test_stripe_signatures_use_virtual_time_and_failures_name_their_cause(caplog):
    app, required_options = bank()
    check = StripeSignature(app.setting("Secret"), tolerance=timedelta(seconds=1))
    app.on_webhook("stripe", **required_options, identity=BodyField("id"), verify=check)(deposit)
    event, at = b'{"id": "e", "account": "a", "cents": 5}', int(NOW.timestamp())
    headers = {"Stripe-Signature": f"t={at},v1={hmac.digest(b's', b'%d.%b' % (at, event), 'sha256').hex()}"}
    options = {"settings": {"Secret": "s"}, "now": NOW}

    async def status(harness):
        return (await harness.request("POST", "stripe", event, headers=headers)).status_code

    await verify(app, [Request("POST", "stripe", event, headers=headers)], schedules=20, **options)
    harness = Harness(app, **options)
    assert await status(harness) == 204
    assert "expired" not in caplog.text
    await harness.advance(timedelta(seconds=2))
    assert await status(harness) == 401
    assert "timestamp has expired" in caplog.text
    assert await status(Harness(app)) == 503
    assert "missing or empty. Pass settings=" in caplog.text


@pytest.mark.parametrize(("document", "expected"), [({}, "id is missing"), ({"id": 1}, "must be a string, not int")])
async def test_the_rejection_of_an_unusable_id_names_the_fix(document, expected):
    async def handler(message: dict, work):
        work.upsert(document)

    assert expected in (await Harness(queue_app(handler)).send("in", body())).description


async def test_publishing_to_an_undeclared_destination_names_the_fix():
    async def handler(message: dict, work):
        work.publish(OutboxMessage(destination="other", body=b""))

    with pytest.raises(LookupError, match="publishes="):
        await Harness(queue_app(handler)).send("in", body())


def test_swapped_handler_parameters_are_reported():
    async def annotated(unit: UnitOfWork, message: dict): ...
    async def named(work, message: dict): ...

    with pytest.raises(DeclarationError, match="swapped"):
        queue_app(annotated)
    with pytest.raises(DeclarationError, match="the first parameter, which is the message"):
        queue_app(named)


async def test_a_value_that_cannot_be_stored_is_rejected_and_fails_verify():
    async def handler(message: dict, work):
        work.upsert({"id": "order", "shopId": 2**60})

    assert (await Harness(queue_app(handler)).send("in", body())).reason is Reason.FAILED
    with pytest.raises(AssertionError, match=r"(?s)cannot be stored.*shopId"):
        await verify(queue_app(handler), [("in", body())])


@pytest.mark.parametrize("raw", [b"{'single': 'quotes'}", b'{"a": "\xff"}', b"[" * 100_000])
async def test_invalid_json_in_a_custom_parser_is_rejected_at_once(raw):
    app = queue_app(deposit, parse=lambda delivery: json.loads(delivery.body))
    assert (await Harness(app).send("in", raw)).reason is Reason.MALFORMED


@pytest.mark.parametrize("depth", [600, 1200])
@pytest.mark.parametrize("use", ["store", "return"])
async def test_a_deeply_nested_body_is_rejected_at_once(depth, use):
    async def handler(message: dict, work):
        return work.upsert({"id": "copy", **message}) if use == "store" else message

    raw = b'{"account": "a", "nested": ' + b'{"a":' * depth + b"1" + b"}" * (depth + 1)
    assert isinstance(await Harness(queue_app(handler)).send("in", raw), Rejected)


async def test_check_first_keeps_a_copy_from_running_the_handler():
    runs = []

    async def handler(message: dict, work):
        runs.append(message)

    harness = Harness(queue_app(handler, check_first=True))
    await harness.send("in", body(), message_id="m1")
    assert isinstance(await harness.send("in", body(), message_id="m1"), Duplicate)
    assert len(runs) == 1
