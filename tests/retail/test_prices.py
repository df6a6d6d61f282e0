"""Tests the parsing of price events, and the document that is built from them."""

import json
from typing import Any

import pytest

from function_app import app
from shared.idempotency import Delivery, IdentityMismatch, Malformed
from shared.retail.prices import PriceChanged, price_now
from shared.testing import Harness


def event(**changes: Any) -> Delivery:
    """Return a valid price event as the consumer receives it, with `changes` applied to its body."""
    body = {"sku": "a", "price": "12.50", "currency": "EUR", "revision": 7, "changedAt": "2026-01-31T12:00:00Z"}
    body |= changes
    return Delivery(source="price-changes", message_id=None, partition_key="a", body=json.dumps(body).encode())


def test_state_keeps_the_exact_price_and_uses_the_revision_as_version() -> None:
    state = price_now(PriceChanged.from_delivery(event()))
    assert (state.document["price"], state.document["currency"], state.version) == ("12.50", "EUR", 7)


@pytest.mark.parametrize("changes", [{"revision": 0}, {"revision": 2**53}, {"revision": "7"}, {"price": "0"}])
def test_invalid_price_or_revision_is_malformed(changes: dict[str, Any]) -> None:
    """A revision must be below 2^53, because Cosmos DB reads JSON numbers as floats and would round larger ones."""
    with pytest.raises(Malformed):
        PriceChanged.from_delivery(event(**changes))


def test_sku_that_differs_from_the_partition_key_is_rejected() -> None:
    with pytest.raises(IdentityMismatch):
        PriceChanged.from_delivery(event(sku="b"))


async def test_a_late_price_does_not_overwrite_a_newer_one() -> None:
    harness = Harness(app)
    for change in (event(revision=8, price="12.00"), event(revision=7, price="10.00")):
        await harness.send("price-changes", change.body, partition_key="a")
    assert (await harness.get("prices", "a", "price"))["price"] == "12.00"
