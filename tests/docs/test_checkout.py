"""Tests docs/examples/checkout.py. tests/simulation/checkout runs it with faults, and tests/local under `dev`."""

from datetime import timedelta

import pytest

from shared import Refused
from shared.testing import Harness, Request, verify

from .pages import load

ANN = {"X-MS-CLIENT-PRINCIPAL-ID": "ann"}
ORDER = {"id": "order", "customer": "ann", "cents": 500}


@pytest.fixture(scope="module")
def example():
    return load("examples/checkout.py")


@pytest.fixture
async def shop(example):
    provider = example.Provider()
    harness = Harness(example.app, real_effects=True, dependencies={example.provider: provider})
    await harness.seed("orders", "o1", ORDER)
    return harness, provider


async def pay(harness, card, key, user=ANN):
    response = await harness.request("POST", "orders/o1/payment", {"card": card}, idempotency_key=key, headers=user)
    return response.status_code


async def test_a_paid_order_is_not_charged_again_after_its_marker_has_expired(shop):
    harness, provider = shop
    assert await pay(harness, "visa", "k1") == 200

    await harness.advance(timedelta(days=40))

    assert await pay(harness, "amex", "k2") == 409
    assert len(harness.calls()) == len(provider.receipts) == 1


async def test_only_the_customer_can_pay(shop):
    harness, _ = shop

    assert await pay(harness, "visa", "k1", {"X-MS-CLIENT-PRINCIPAL-ID": "bob"}) == 404
    assert not harness.calls()


@pytest.mark.parametrize("cards", [("visa", "visa"), ("empty", "visa", "amex")], ids=" ".join)
async def test_competing_requests_pay_once(example, cards):
    def charge(call):
        return Refused("Declined.", status=402) if call.request["card"] == "empty" else {"id": call.idempotency_key}

    def is_paid(run):
        return "receipt" in run.get("orders", "o1", "order")

    await verify(
        example.app,
        [Request("POST", "orders/o1/payment", {"card": card}, headers=ANN) for card in cards],
        documents=[("orders", "o1", ORDER)],
        effects={"charge": charge},
        dependencies={example.provider: example.Provider()},
        invariant=is_paid,
        schedules=40,
    )
