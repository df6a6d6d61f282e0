"""Tests the features of `MemoryStore` that the contract tests for all stores do not check."""

import pytest

from shared.idempotency import Create, TooLarge
from shared.stores.items import Limits, as_json
from shared.stores.memory import MemoryStore


@pytest.mark.parametrize(
    ("limits", "message"),
    [
        (Limits(operations=1), "2 operations; the limit is 1"),
        (Limits(item_bytes=50), "Document b measures .* the limit is 50"),
        (Limits(request_bytes=1100), "the limit is 1100"),
    ],
)
async def test_custom_limits_are_enforced(limits: Limits, message: str) -> None:
    """`MemoryStore` accepts custom limits, so that tests can simulate a database with lower limits than Cosmos DB."""
    store = MemoryStore("orderId", limits=limits)
    with pytest.raises(TooLarge, match=message):
        await store.commit("1", [Create("a", {}), Create("b", {"text": "x" * 50})])
    assert await store.read("1", "a") is None


@pytest.mark.parametrize("element", [{}, [], "", None, 0, "\x01\x01", "é", {"": {}}, 1.5])
async def test_the_size_estimate_never_lets_an_oversized_document_through(element):
    """The exact size is only measured if the estimate exceeds a limit, so the estimate must never be too low."""
    store = MemoryStore(partition_property="orderId", limits=Limits(item_bytes=20_000))
    with pytest.raises(TooLarge):
        await store.commit("1", [Create("a", {"elements": [element] * 10_000})])


@pytest.mark.parametrize(
    "element",
    ["\x01" * 50, {"\x01" * 50: None}, {"a": "\x01" * 50}, {"é": "\x01é" * 25}, {"": -(2**53)}, -1.1e-300 / 3],
)
async def test_a_document_that_is_one_byte_too_large_is_refused(element):
    body = {"id": "a", "orderId": "1", "elements": [element] * 1000}
    store = MemoryStore("orderId", limits=Limits(item_bytes=len(as_json(body).encode()) - 1))
    with pytest.raises(TooLarge):
        await store.commit("1", [Create("a", body)])
