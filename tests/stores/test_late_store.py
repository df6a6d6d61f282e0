"""Tests that `LateStore` opens its store on first use, and treats a failure to open it as transient."""

import asyncio

import pytest

from shared.idempotency import (
    Create,
    InboxMarker,
    Processed,
    RetentionWindow,
    Store,
    TransientFailure,
)
from shared.stores.late import LateStore
from shared.stores.memory import MemoryStore
from tests.support import examples
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.handlers import PlaceOrder, order_id_of, place_order


class Opening:
    """An `open_store` function that fails a given number of times, then returns a memory store. It counts its calls."""

    def __init__(self, failures: int = 0, failure: type[Exception] = TransientFailure) -> None:
        self.memory = MemoryStore(partition_property="orderId")
        self.failures = failures
        self.failure = failure
        self.tries = 0
        self.may_end = asyncio.Event()
        self.may_end.set()

    async def __call__(self) -> Store:
        self.tries += 1
        await self.may_end.wait()
        if self.tries <= self.failures:
            raise self.failure("nobody answers hunter2")
        return self.memory


async def test_the_store_is_opened_once_by_the_first_call() -> None:
    opening = Opening()
    store = LateStore(opening, "orderId")
    assert opening.tries == 0
    await store.commit("1", [Create("a", {"id": "a"})])
    document = await store.read("1", "a")
    assert document is not None
    assert opening.tries == 1


async def test_concurrent_calls_share_one_attempt() -> None:
    """Sixteen messages on a new worker trigger one attempt to open the store, and all fail if it fails."""
    opening = Opening(failures=1)
    opening.may_end.clear()
    store = LateStore(opening, "orderId")
    calls = [asyncio.create_task(store.read("1", "a")) for _ in range(16)]
    await asyncio.sleep(0)
    opening.may_end.set()
    results = await asyncio.gather(*calls, return_exceptions=True)
    assert {type(result) for result in results} == {TransientFailure}
    assert opening.tries == 1


async def test_a_cancelled_call_does_not_cancel_the_opening() -> None:
    """Opening the store must continue, because other calls are waiting for it."""
    opening = Opening()
    opening.may_end.clear()
    store = LateStore(opening, "orderId")
    first, second = (asyncio.create_task(store.read("1", "a")) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.sleep(0)
    opening.may_end.set()
    assert await second is None
    assert opening.tries == 1


async def test_the_consumer_retries_until_the_store_opens() -> None:
    """The message is processed in the same invocation, once the database is available."""
    opening, clock = Opening(failures=3), ManualClock()
    consumer = build_consumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=place_order,
        publishes=(examples.ORDER_EVENTS,),
        store=LateStore(opening, "orderId"),
        placement=InboxMarker(RetentionWindow(60)),
        clock=clock,
        random=lambda: 0.5,
    )
    assert isinstance(await consumer.consume(examples.delivery(), retry_budget=60), Processed)
    assert len(clock.slept) == 3


async def test_a_store_that_never_opens_raises_when_the_retry_budget_runs_out() -> None:
    opening, clock = Opening(failures=1000), ManualClock()
    consumer = build_consumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=place_order,
        publishes=(examples.ORDER_EVENTS,),
        store=LateStore(opening, "orderId"),
        placement=InboxMarker(RetentionWindow(60)),
        clock=clock,
        random=lambda: 0.5,
    )
    started = clock.monotonic()
    with pytest.raises(TransientFailure):
        await consumer.consume(examples.delivery(), retry_budget=60)
    assert clock.monotonic() - started >= 50


@pytest.mark.parametrize("failure", [UnicodeError, ValueError, KeyError, AttributeError, RuntimeError])
async def test_any_error_while_opening_is_transient(failure: type[Exception]) -> None:
    """The error includes the original exception's class name but not its text, which may contain an account key."""
    store = LateStore(Opening(failures=1, failure=failure), "orderId")
    with pytest.raises(TransientFailure, match=failure.__name__) as raised:
        await store.read("1", "a")
    assert isinstance(raised.value.__cause__, failure)
    assert "hunter2" not in str(raised.value)
    assert await store.read("1", "a") is None
