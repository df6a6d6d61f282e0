"""Tests what a retry of a request gets while the thread of its earlier run has yet to end."""

import asyncio
import threading

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Busy, Effect, TransientFailure
from shared.stores.memory import MemoryStore
from tests.support.counter import delivery


@pytest.mark.parametrize(("effects", "expected"), [([], TransientFailure), ([Effect(name="charge")], Busy)])
async def test_the_retry_fails_unless_the_thread_has_taken_a_claim_with_it(effects, expected, skip_time):
    started = threading.Event()
    released = threading.Event()
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")

    @app.on_http("payments", name="pay", container=accounts, partition=lambda _: "1", effects=effects, timeout=10)
    def pay(message: dict, work):
        started.set()
        released.wait()

    consumer = Runtime(app, {}, Adapters(store=lambda _: MemoryStore("account"))).consumers["pay"].consumer
    try:
        first = asyncio.gather(consumer.consume(delivery(), retry_budget=0), return_exceptions=True)
        await asyncio.to_thread(started.wait, 10)
        while not first.done():
            skip_time(0.05)  # A longer step would count as a blocked event loop, which extends the timeout.
            await asyncio.sleep(0)

        [ending] = await asyncio.gather(consumer.consume(delivery(), retry_budget=0), return_exceptions=True)
    finally:
        released.set()

    assert isinstance(ending, expected)
    assert "has yet to end" in str(ending)
