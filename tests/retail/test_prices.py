"""Prices: what an event says of an article, and what is refused."""

import json
from typing import Any

import pytest

from shared.idempotency import Delivery, IdentityMismatch, Malformed
from shared.retail.prices import PriceChanged, price_now


def event(**changes: Any) -> Delivery:
    """A price as the events tell it."""
    body = {"sku": "a", "price": "12.50", "currency": "EUR", "revision": 7, "changedAt": "2026-01-31T12:00:00Z"}
    body |= changes
    return Delivery(source="price-changes", message_id=None, partition_key="a", body=json.dumps(body).encode())


def test_a_price_is_all_that_is_kept_of_an_article() -> None:
    """Every digit of it, and the revision by which it is told from older ones."""
    state = price_now(PriceChanged.from_delivery(event()))
    assert (state.document["price"], state.document["currency"], state.version) == ("12.50", "EUR", 7)


@pytest.mark.parametrize("changes", [{"revision": 0}, {"revision": 2**53}, {"revision": "7"}, {"price": "0"}])
def test_what_is_no_price_is_refused(changes: dict[str, Any]) -> None:
    """A revision beyond 2^53 would be rounded by whoever reads JSON with floats, the database included."""
    with pytest.raises(Malformed):
        PriceChanged.from_delivery(event(**changes))


def test_a_price_of_another_article_is_refused() -> None:
    """Its partition key decides where it is kept."""
    with pytest.raises(IdentityMismatch):
        PriceChanged.from_delivery(event(sku="b"))
