"""Tests the validation of stock movements, and the stock level that is computed from them."""

import json
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import Create, Delivery, IdentityMismatch, Malformed, NoStableKey, Replace, UnitOfWork
from shared.retail.stock import LEVEL_ID, StockMovement, record_movement, sku_of
from shared.stores.memory import MemoryStore
from tests.support.event_batches import movement_body, movement_members


def delivery(body: bytes | None = None, **changes: Any) -> Delivery:
    parts: dict[str, Any] = {"source": "stock-movements", "message_id": "m-1", "partition_key": "sku-1"}
    return Delivery(**parts | {"body": movement_body() if body is None else body} | changes)


def with_quantity(literal: str) -> bytes:
    return movement_body().replace(b'"-3.5"', literal.encode())


@pytest.mark.parametrize(
    "literal", ["-3.5", '"-3.5"', "1", '"0.0001"', "99999999999.9999", '"-99999999999.9999"', '"1.50"']
)
def test_quantities_keep_sign_and_digits(literal: str) -> None:
    """The quantity can be a JSON number or a string, and is never converted to a float."""
    assert str(StockMovement.read(with_quantity(literal)).quantity) == literal.strip('"')


@pytest.mark.parametrize(
    "literal",
    [
        "0",
        '"0.00"',
        "-0",
        "0.00001",
        "999999999999",
        "1e400",
        "NaN",
        '"Infinity"',
        '"+1"',
        '" 1"',
        "true",
        "null",
        "[]",
    ],
)
def test_invalid_quantity_is_malformed(literal: str) -> None:
    """These quantities are zero, have too many digits, or are not numbers."""
    with pytest.raises(Malformed):
        StockMovement.read(with_quantity(literal))


@pytest.mark.parametrize(
    ("place", "changes"),
    [
        ("movementId", {"movementId": "a/b"}),
        ("movementId", {"movementId": 7}),
        ("sku", {"sku": ""}),
        ("sku", {"sku": "x" * 65}),
        ("warehouse", {"warehouse": None}),
        ("occurredAt", {"occurredAt": "2026-01-31T12:00:00"}),
        ("body", {"note": "secret"}),
    ],
)
def test_malformed_movement_error_names_the_field_but_not_its_value(place: str, changes: dict[str, Any]) -> None:
    with pytest.raises(Malformed) as refusal:
        StockMovement.read(json.dumps(movement_members() | changes).encode())
    assert refusal.value.description.startswith(f"{place}: ")
    assert "secret" not in refusal.value.description


def test_a_movement_is_read_from_its_delivery() -> None:
    movement = StockMovement.from_delivery(delivery())
    assert (movement.movement_id, movement.sku, movement.quantity) == ("m-1", "sku-1", Decimal("-3.5"))


@pytest.mark.parametrize("changes", [{"message_id": "m-2"}, {"message_id": None}, {"partition_key": "sku-2"}])
def test_body_that_differs_from_the_message_id_or_partition_key_is_rejected(changes: dict[str, Any]) -> None:
    """The deduplication marker would be stored under the wrong id or key, so a correct copy would be counted again."""
    with pytest.raises(IdentityMismatch):
        StockMovement.from_delivery(delivery(**changes))


@pytest.mark.parametrize("key", [None, ""])
def test_movement_without_a_partition_key_raises_no_stable_key(key: str | None) -> None:
    """The consumer must not fall back to the SKU in the body as the partition key.

    A duplicate whose body had changed could then look for its marker in a different partition.
    """
    with pytest.raises(NoStableKey):
        sku_of(delivery(partition_key=key))


@pytest.mark.parametrize("key", ["a/b", "marker-1", "sku-1\n", "x" * 65])
def test_partition_key_that_is_not_a_valid_sku_is_rejected(key: str) -> None:
    """The event's partition key must be a valid SKU, because it is used unchanged as the Cosmos DB partition key."""
    with pytest.raises(IdentityMismatch):
        sku_of(delivery(partition_key=key))


def movement(id: str, quantity: str) -> StockMovement:
    return StockMovement.read(movement_body(id, quantity=quantity))


async def test_first_movement_creates_the_stock_level() -> None:
    work = UnitOfWork(MemoryStore("sku"), "sku-1")
    assert await record_movement(movement("m-1", "-3.5"), work) == {"movementId": "m-1", "sku": "sku-1"}
    moved, level = work.operations
    assert isinstance(moved, Create)
    assert isinstance(level, Create)
    assert moved.body == {
        "id": "movement-m-1",
        "type": "movement",
        "movementId": "m-1",
        "sku": "sku-1",
        "warehouse": "w1",
        "quantity": "-3.5",
        "occurredAt": "2026-01-31T12:00:00+00:00",
        "warehouseDay": "2026-01-31/w1",
    }
    assert level.body == {
        "id": "level",
        "type": "level",
        "sku": "sku-1",
        "sum": "-3.5",
        "count": 1,
        "lastMovement": "m-1",
    }


async def test_a_later_movement_replaces_the_level_that_it_read() -> None:
    """The replace is conditional on the ETag, so it cannot overwrite a concurrent update."""
    store = MemoryStore("sku")
    for id, quantity in (("m-1", "10"), ("m-2", "-2.25")):
        work = UnitOfWork(store, "sku-1")
        await record_movement(movement(id, quantity), work)
        await store.commit("sku-1", work.operations)
    assert isinstance(work.operations[1], Replace)
    level = await store.read("sku-1", LEVEL_ID)
    assert level is not None
    assert (level.body["sum"], level.body["count"], level.body["lastMovement"]) == ("7.75", 2, "m-2")


async def test_movement_with_the_id_level_does_not_overwrite_the_stock_level() -> None:
    work = UnitOfWork(MemoryStore("sku"), "sku-1")
    await record_movement(movement("level", "1"), work)
    assert [operation.id for operation in work.operations] == ["movement-level", "level"]


@given(st.lists(st.decimals("-99999999999.9999", "99999999999.9999", places=4).filter(bool), max_size=30))
async def test_levels_are_exact_sums(quantities: list[Decimal]) -> None:
    work = UnitOfWork(MemoryStore("sku"), "sku-1")
    for n, quantity in enumerate(quantities):
        await record_movement(movement(f"m-{n}", format(quantity, "f")), work)
    level = await work.get(LEVEL_ID) or {"sum": "0", "count": 0}
    assert (Decimal(level["sum"]), level["count"]) == (sum(quantities), len(quantities))
