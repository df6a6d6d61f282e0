"""What the store in memory offers beside the contract."""

import pytest

from shared.idempotency import Create, TooLarge
from shared.stores.items import Limits
from shared.stores.memory import MemoryStore


@pytest.mark.parametrize(
    ("limits", "told"),
    [
        (Limits(operations=1), "2 operations; the limit is 1"),
        (Limits(item_bytes=50), "Document b measures .* the limit is 50"),
        (Limits(request_bytes=1100), "the limit is 1100"),
    ],
)
async def test_limits_of_another_database(limits: Limits, told: str) -> None:
    """Whoever uses a stricter database tests against its limits."""
    store = MemoryStore("orderId", limits=limits)
    with pytest.raises(TooLarge, match=told):
        await store.commit("1", [Create("a", {}), Create("b", {"text": "x" * 50})])
    assert await store.read("1", "a") is None


@pytest.mark.parametrize("element", [{}, [], "", None, 0, "\x01\x01", "é", {"": {}}, 1.5])
async def test_nothing_too_large_passes_unmeasured(element):
    """Whatever a document is made of: sizes are estimated first, and never below what is sent."""
    store = MemoryStore(partition_property="orderId", limits=Limits(item_bytes=20_000))
    with pytest.raises(TooLarge):
        await store.commit("1", [Create("a", {"elements": [element] * 10_000})])
