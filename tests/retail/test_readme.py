"""The README's example runs as printed."""

import json
import re
from pathlib import Path
from typing import Any

from shared.idempotency import (
    IdempotentConsumer,
    InboxMarker,
    OutboxMessage,
    Processed,
    RetentionWindow,
    UnitOfWork,
)
from shared.retail.orders import PlaceOrder, order_id_of
from shared.stores.memory import MemoryStore
from tests.examples import ORDER_EVENTS, delivery
from tests.relaying import unsent_in

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()


async def test_what_the_first_example_publishes_is_committed_with_its_document() -> None:
    """As it is printed, with the names that it needs."""
    [text] = re.findall(r"```python\n(async def place_order.*?)```", README, re.DOTALL)
    names: dict[str, Any] = {
        "json": json,
        "OutboxMessage": OutboxMessage,
        "PlaceOrder": PlaceOrder,
        "UnitOfWork": UnitOfWork,
    }
    exec(compile(text, "README.md", "exec"), names)  # noqa: S102 - that is the test
    store = MemoryStore(partition_property="orderId")
    consumer = IdempotentConsumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=names["place_order"],
        store=store,
        placement=InboxMarker(RetentionWindow(60)),
        publishes=(ORDER_EVENTS,),
    )
    assert isinstance(await consumer.consume(delivery()), Processed)
    [published] = await unsent_in(store)
    assert published.message is not None
    assert (published.message.subject, published.message.body) == ("OrderPlaced", b'{"orderId": "1001"}')
    assert await store.read("1001", "1001") is not None
