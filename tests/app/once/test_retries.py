"""An ordinary retry gets a helper's recorded result, whatever its caller makes anew in each try."""

import json
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from uuid import UUID, uuid4

import azure.functions as func
import pytest
from pydantic import BaseModel, Field

from shared.app import IdempotentApp
from shared.idempotency import FingerprintMismatch
from shared.testing import Harness


class Order(BaseModel):
    id: str
    cents: int
    trace: UUID = Field(default_factory=uuid4)


class OrderWithNote(Order):
    note: str | None = None


@dataclass
class Sale:
    id: str
    cents: int
    received: datetime = field(default_factory=lambda: datetime.now(UTC))


@dataclass
class SaleWithNote(Sale):
    note: str | None = None


class Crash(BaseException):
    """Ends an invocation without running any handler for exceptions."""


class Shop:
    """Charges each order in a helper, and then ships it. Each try makes a new token, deadline and trace header."""

    def __init__(self, fingerprint, model):
        self.model = model
        self.charged = []
        self.shipped = []
        self.failures = {}
        app = IdempotentApp(strict=True)

        @app.once("charge", identity=lambda order: order.id, fingerprint=fingerprint, in_doubt="stop_on_error")
        async def charge(order, cents, auth, deadline, trace):
            self.charged.append((order.id, cents))
            return f"receipt-{order.id}"

        async def process(message):
            order = self.model(**json.loads(message.get_body()))
            auth = {"token": f"secret-{uuid4()}"}
            receipt = await charge(order, order.cents, auth, time.monotonic() + 30, {"traceparent": uuid4().hex})
            if order.id in self.failures:
                raise self.failures.pop(order.id)
            self.shipped.append(receipt)

        @app.queue_trigger("message", "orders", "Storage")
        async def read_queue(message):
            await process(message)

        @app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:05")
        @app.event_hub_message_trigger("events", "orders", "Hubs", cardinality="many", data_type="binary")
        async def read_hub(events):
            for event in events:
                await process(event)

        self.harness = Harness(app)
        self._read_queue = read_queue
        self._read_hub = read_hub

    async def deliver(self, id, cents):
        await self.harness.call(self._read_queue, func.QueueMessage(id=uuid4().hex, body=body(id, cents)))

    async def deliver_batch(self, **cents):
        await self.harness.call(self._read_hub, [func.EventHubEvent(body=body(*order)) for order in cents.items()])


def body(id, cents):
    return json.dumps({"id": id, "cents": cents}).encode()


FINGERPRINTS = {
    "content": "first-argument",
    "a field": lambda order: order.cents,
    "a further argument": lambda order, cents: cents,
}
LATER_MODELS = {Order: OrderWithNote, Sale: SaleWithNote}


@pytest.fixture(params=[Order, Sale])
def model(request):
    return request.param


@pytest.fixture(params=FINGERPRINTS.values(), ids=FINGERPRINTS)
def shop(request, model):
    return Shop(request.param, model)


@pytest.mark.parametrize("failure", [ConnectionError, Crash])
@pytest.mark.parametrize("adds_a_field", [False, True])
async def test_a_redelivered_order_is_shipped_with_its_first_receipt(shop, failure, adds_a_field):
    shop.failures["a"] = failure
    with pytest.raises(failure):
        await shop.deliver("a", 500)

    if adds_a_field:
        shop.model = LATER_MODELS[shop.model]
    await shop.deliver("a", 500)

    assert shop.charged == [("a", 500)]
    assert shop.shipped == ["receipt-a"]
    assert shop.harness.rejected() == []


async def test_a_retried_batch_gets_the_receipts_of_its_finished_items(shop):
    shop.failures["b"] = ConnectionError
    with pytest.raises(ConnectionError):
        await shop.deliver_batch(a=500, b=600)

    shop.shipped.clear()
    await shop.deliver_batch(a=500, b=600, c=700)

    assert shop.charged == [("a", 500), ("b", 600), ("c", 700)]
    assert shop.shipped == ["receipt-a", "receipt-b", "receipt-c"]
    assert shop.harness.rejected() == []


async def test_a_changed_amount_is_parked_without_its_token(shop):
    await shop.deliver("a", 500)
    with pytest.raises(FingerprintMismatch):
        await shop.deliver("a", 150)

    [parked] = shop.harness.rejected()
    assert shop.charged == [("a", 500)]
    assert b'"cents": 150' in parked.body
    assert b"secret" not in parked.body


@pytest.mark.parametrize("fingerprint", FINGERPRINTS.values(), ids=FINGERPRINTS)
async def test_a_retry_takes_over_the_claim_of_a_call_that_has_crashed(fingerprint, model):
    app = IdempotentApp(strict=True)
    crashes = [Crash]

    @app.once("save", identity=lambda order: order.id, fingerprint=fingerprint, in_doubt="repeat")
    async def save(order, cents, deadline):
        if crashes:
            raise crashes.pop()
        return "saved"

    harness = Harness(app)
    with suppress(Crash):
        await harness.call(save, model(id="a", cents=500), 500, time.monotonic())

    with pytest.raises(FingerprintMismatch):
        await harness.call(save, model(id="a", cents=150), 150, time.monotonic())
    assert await harness.call(save, LATER_MODELS[model](id="a", cents=500), 500, time.monotonic()) == "saved"
