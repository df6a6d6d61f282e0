"""An ordinary retry never fails after its call, whatever changes around the request. Another amount still does."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from uuid import uuid4

import pytest
from pydantic import BaseModel, Field, TypeAdapter, field_serializer

from shared.idempotency import Effect, LikelyMistake, Malformed, Processed, TransientFailure, Upsert
from shared.idempotency.keys.fields import Ignore, Include
from tests.support.counter import delivery, parse
from tests.support.effect_bench import EffectBench, ending, virtual_time
from tests.support.payments import WorkerDied


class Fee(BaseModel):
    cents: int
    rental: str | None = None


class NewFee(Fee):
    cost_centre: str | None = None


@dataclass
class PlainFee:
    cents: int


@dataclass
class NewPlainFee(PlainFee):
    cost_centre: str | None = None


class StampedFee(Fee):
    received_at: datetime = Field(default_factory=lambda: datetime.now(UTC))


class FormattedFee(StampedFee):
    @field_serializer("received_at")
    def as_seconds(self, at: datetime) -> float:
        return at.timestamp()


@dataclass
class NumberedFee(PlainFee):
    event_id: str = field(default_factory=lambda: uuid4().hex, compare=False)


class SentFee(Fee):
    sent_at: datetime = Field(alias="sentAt")


class Shop(EffectBench):
    """Charges a fee, and adds it to an account. The first run is disturbed, and `deployed` applies to later runs."""

    def __init__(self, disturbance, model=Fee, request=lambda fee: fee, **options):
        super().__init__()
        self.model = model
        self.request = request
        self.deployed = {}
        self.charges = {}
        self.runs = 0
        self._disturbance = disturbance
        effects = [Effect(name="charge", keys_honoured_for=timedelta(days=1))]
        self.payer = self.consumer(**{"handler": self._pay, "parse": self._parse, "effects": effects} | options)

    def _parse(self, received):
        return TypeAdapter(self.model).validate_json(received.body)

    async def _charge(self, fee, _headers, key):
        self.charges.setdefault(key, fee.cents)
        if self._is_disturbed_by("a crash"):
            raise WorkerDied
        return "receipt"

    async def _pay(self, fee, work):
        self.runs += 1
        account = await work.get("account") or {"id": "account", "total": 0}
        headers = {
            "authorization": uuid4().hex,
            "date": datetime.now(UTC),
            "traceparent": work.delivery.properties["traceparent"],
            "account": account,
        }
        receipt = await work.effect("charge", partial(self._charge, fee, headers), request=self.request(fee))

        if self._is_disturbed_by("a conflict"):
            await self.memory.commit("1", [Upsert("account", {"id": "account", "total": 0})])
        if self._is_disturbed_by("a redelivery"):
            raise TransientFailure("later")
        work.upsert(account | {"total": account["total"] + fee.cents})
        return receipt

    def _is_disturbed_by(self, disturbance):
        if self.runs > 1 or disturbance != self._disturbance:
            return False
        vars(self).update(self.deployed)
        return True

    async def settle(self, body=None, copy=None):
        """Deliver a message until it has an outcome. The second delivery has the body `copy`."""
        body = body or {"cents": 500}
        with suppress(TransientFailure, WorkerDied):
            return await self.payer.consume(traced(delivery(body)), retry_budget=0)

        await asyncio.sleep(600)
        return await self.payer.consume(traced(delivery(copy or body, attempt=2)))

    async def assert_paid_once(self, outcome):
        assert outcome == Processed("receipt")
        assert self.runs == 2
        assert list(self.charges.values()) == [500]
        assert await self.total() == 500


def traced(message):
    return replace(message, properties={"traceparent": f"00-{uuid4().hex}-{uuid4().hex[:16]}-01"})


any_retry = pytest.mark.parametrize("disturbance", ["a conflict", "a crash", "a redelivery"])
any_second_delivery = pytest.mark.parametrize("disturbance", ["a crash", "a redelivery"])


@any_retry
@pytest.mark.parametrize("request_", [lambda fee: fee.cents, lambda _: None], ids=["an amount", "None"])
@virtual_time
async def test_a_token_a_clock_a_trace_header_and_a_generated_field_may_be_nearby(disturbance, request_):
    shop = Shop(disturbance, StampedFee, request_)
    await shop.assert_paid_once(await shop.settle())


@any_retry
@pytest.mark.parametrize(("old", "new"), [(Fee, NewFee), (PlainFee, NewPlainFee), (NewFee, Fee)])
@pytest.mark.parametrize("request_", [lambda fee: fee, lambda fee: {"fees": [fee]}], ids=["alone", "nested"])
@virtual_time
async def test_a_deployment_may_add_or_remove_an_optional_field(disturbance, old, new, request_):
    shop = Shop(disturbance, old, request_)
    shop.deployed = {"model": new}
    await shop.assert_paid_once(await shop.settle())


@any_retry
@pytest.mark.parametrize(
    ("first", "later"),
    [
        (Fee(cents=500), NewFee(cents=501)),
        (Fee(cents=500), NewFee(cents=500, cost_centre="north")),
        (Fee(cents=500, rental="r1"), Fee(cents=500)),
        ({"cents": 500}, {"cents": 500, "limit": None}),
    ],
    ids=["another amount", "a new field with a value", "a value that became null", "a null in a dict"],
)
@virtual_time
async def test_a_changed_request_is_rejected(disturbance, first, later):
    shop = Shop(disturbance, request=lambda _: first)
    shop.deployed = {"request": lambda _: later}

    assert ending(await shop.settle()) == ("Uncertain" if disturbance == "a crash" else "Unaccounted")
    assert await shop.total() == 0


@pytest.mark.parametrize(
    ("model", "request_", "name"),
    [
        (StampedFee, lambda fee: fee, "received_at"),
        (StampedFee, lambda fee: fee.model_dump(), "received_at"),
        (StampedFee, lambda fee: {"at": [fee.received_at]}, "received_at"),
        (FormattedFee, lambda fee: fee, "received_at"),
        (NumberedFee, lambda fee: fee, "event_id"),
    ],
)
@virtual_time
async def test_a_generated_field_in_the_request_is_named_before_the_call(model, request_, name):
    shop = Shop(None, model, request_)

    with pytest.raises(LikelyMistake, match=f"the message's field {name},"):
        await shop.settle()
    assert shop.charges == {}
    assert await shop.listed() == []


@virtual_time
async def test_a_generated_field_is_named_although_a_generated_value_beside_it_has_no_name():
    bench = EffectBench()

    async def pay(message, work):
        await work.effect("charge", bench.call("charge"), request=message[1])

    def with_new_ids(_):
        return [uuid4().hex, {"event_id": uuid4().hex}]

    consumer = bench.consumer(handler=pay, parse=with_new_ids, effects=[Effect(name="charge")])
    with pytest.raises(LikelyMistake, match="the message's field event_id,"):
        await consumer.consume(delivery(), retry_budget=0)


@any_retry
@virtual_time
async def test_the_producer_may_send_a_field_that_would_be_generated(disturbance):
    shop = Shop(disturbance, NumberedFee)
    await shop.assert_paid_once(await shop.settle({"cents": 500, "event_id": "e1"}))


@any_retry
@virtual_time
async def test_the_handler_may_replace_a_generated_value(disturbance):
    def numbered(fee):
        fee.event_id = "e1"
        return fee

    shop = Shop(disturbance, NumberedFee, numbered)
    await shop.assert_paid_once(await shop.settle())


@virtual_time
async def test_a_repeatable_effect_may_send_a_generated_field():
    shop = Shop(None, StampedFee, effects=[Effect(name="charge", repeatable=True)])
    assert await shop.settle() == Processed("receipt")


@pytest.mark.parametrize(("request_", "expected"), [(5, 3), (None, 2)])
@virtual_time
async def test_only_a_run_that_sends_a_request_parses_its_message_again(request_, expected):
    bench = EffectBench()
    parses = count()
    outages = [TransientFailure("later")]

    def counting(received):
        next(parses)
        return parse(received)

    async def pay(_, work):
        for item in "ab":
            await work.effect("charge", bench.call(item), key=item, request=request_)
        if outages:
            raise outages.pop()

    await bench.consumer(handler=pay, parse=counting, effects=[Effect(name="charge")]).consume(delivery())
    assert next(parses) == expected


@virtual_time
async def test_a_message_that_has_expired_since_it_was_parsed_is_still_paid():
    fees = [Fee(cents=500)]

    def until_it_expires(_):
        if not fees:
            raise Malformed("The offer has expired.")
        return fees.pop()

    assert await Shop(None, parse=until_it_expires).settle() == Processed("receipt")


SENT = {"cents": 500, "sentAt": "2026-01-31T12:00:00+00:00"}
SENT_AGAIN = SENT | {"sentAt": "2026-01-31T12:05:00+00:00"}


@any_second_delivery
@pytest.mark.parametrize("request_", [lambda fee: fee, lambda fee: {"fees": [fee]}], ids=["alone", "nested"])
@virtual_time
async def test_a_producers_copy_may_differ_in_an_ignored_field(disturbance, request_):
    shop = Shop(disturbance, SentFee, request_, fingerprint=Ignore("sentAt"))
    await shop.assert_paid_once(await shop.settle(SENT, SENT_AGAIN))


@virtual_time
async def test_a_value_that_only_has_the_name_of_an_ignored_field_is_compared():
    shop = Shop("a redelivery", SentFee, lambda _: {"sentAt": "Monday"}, fingerprint=Ignore("sentAt"))
    shop.deployed = {"request": lambda _: {"sentAt": "Tuesday"}}
    assert ending(await shop.settle(SENT, SENT_AGAIN)) == "Unaccounted"


@virtual_time
async def test_a_copy_with_an_amount_that_the_fingerprint_leaves_out_does_not_get_the_receipt():
    shop = Shop("a redelivery", fingerprint=Include())
    assert ending(await shop.settle({"cents": 500}, {"cents": 700})) == "Unaccounted"


async def interrupted_step(shop):
    with pytest.raises(WorkerDied):
        await shop.payer.consume(traced(delivery({"cents": 500})), retry_budget=0)

    await asyncio.sleep(600)
    (claim,) = await shop.listed()
    return claim.document, claim.document.body["marker"]["effects"]["charge"]


@virtual_time
async def test_after_a_rollback_a_claim_has_the_schema_and_the_digest_that_0_15_compares():
    document, step = await interrupted_step(Shop("a crash"))

    assert document.body["marker"]["schema"] == 3
    assert "request" not in document.body["marker"]
    assert step.keys() == {"begunAt", "request", "essence"}
    assert step["request"] == "2c7c8c411972788fb4d8c434a890223d"  # 0.15.0 computes this for Fee(cents=500).


@pytest.mark.parametrize(
    "stored",
    [{"request": "2c7c8c411972788fb4d8c434a890223d"}, {"bound": {"argument 1": "8be4a7e4af88"}}],
    ids=["with a request", "without one"],
)
@virtual_time
async def test_a_call_that_0_15_has_started_is_repeated_with_its_key(stored):
    shop = Shop("a crash")
    document, step = await interrupted_step(shop)
    document.body["marker"]["effects"]["charge"] = {"begunAt": step["begunAt"], **stored}
    await shop.memory.commit("1", [Upsert(document.id, document.body)])

    await shop.assert_paid_once(await shop.payer.consume(traced(delivery({"cents": 500}, attempt=2))))
