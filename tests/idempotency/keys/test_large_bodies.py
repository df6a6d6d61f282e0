"""A large body takes long to read, and nobody else waits for it."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest

from shared.idempotency import DeliveryEnded, Fingerprint
from tests.support.counter import FIVE, delivery

LARGE = {"amount": 5, "note": "x" * 100_000}


@contextmanager
def busy_threads() -> Iterator[None]:
    """All threads of the event loop have other work for so long."""
    done = Event()
    pool = ThreadPoolExecutor(1)
    asyncio.get_running_loop().set_default_executor(pool)
    pool.submit(done.wait)
    try:
        yield
    finally:
        done.set()


async def test_other_messages_are_processed_while_a_large_one_is_read(inbox):
    """The event loop is not held: what came later and is small overtakes."""
    consumer = inbox.consumer()
    with busy_threads():
        large = asyncio.create_task(consumer.consume(delivery(LARGE, message_id="large")))
        await asyncio.sleep(0)
        assert await consumer.consume(delivery(message_id="small")) == FIVE
        assert not large.done()
    assert (await large).result == {"total": 10}


async def test_whoever_waits_for_a_large_body_can_be_cancelled(inbox):
    """The delivery is told of with what ended it, as any other."""
    with busy_threads():
        large = asyncio.create_task(inbox.consumer().consume(delivery(LARGE)))
        await asyncio.sleep(0)
        large.cancel()
        with pytest.raises(asyncio.CancelledError):
            await large
    (ended,) = (event for event in inbox.events if isinstance(event, DeliveryEnded))
    assert isinstance(ended.error, asyncio.CancelledError)


async def test_a_large_body_has_the_print_of_its_content():
    """Wherever it is read."""
    body = delivery(LARGE).body
    assert await Fingerprint.of_any_size(body, ("a",)) == Fingerprint.of(body, ("a",))
