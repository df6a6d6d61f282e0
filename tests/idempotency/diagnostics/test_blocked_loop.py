"""Tests that code that blocks the event loop is named, and that it costs other consumers none of their calls."""

import asyncio
import logging
import sys
import threading
from datetime import timedelta

import pytest

from shared import Claims, Effect, Processed, State, TransientFailure
from shared.idempotency.diagnostics.code_locations import blocking_line
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.stores.memory import MemoryStore
from tests.app.wiring.test_handler_threads import LONG, consumer_of, delivery

SHORT = timedelta(seconds=10)
"""Only skipped time reaches this limit. To the library, skipping looks like a blocked event loop."""


def mailer(calling, may_respond, deadline=timedelta(seconds=LONG), **options):
    async def send(key):
        calling.set()
        await may_respond.wait()
        await asyncio.sleep(0.01)
        return "sent"

    async def mail(message: dict, work):
        return await work.effect("mail", send, request=message)

    return consumer_of(mail, effects=[Effect(name="mail", deadline=deadline)], **options)


@pytest.fixture
def reported():
    """Provide an event that is set by the first warning, and has the texts of all as `warnings`."""
    event = threading.Event()
    event.warnings = []

    def listen(record):
        event.warnings.append(record.getMessage())
        event.set()

    warn_once.cache_clear()
    logger = logging.getLogger("idempotency.configuration")
    logger.addFilter(listen)
    yield event
    logger.removeFilter(listen)


async def test_the_blocking_line_is_reported_with_the_remedy_while_it_blocks(reported):
    async def analyse(message: dict, work):
        return reported.wait(LONG)

    assert await consumer_of(analyse).consume(delivery()) == Processed(True)
    (warning,) = reported.warnings
    assert f".analyse, line {analyse.__code__.co_firstlineno + 1}" in warning
    assert "`def` instead of `async def`" in warning
    assert "asyncio.to_thread" in warning


async def count(message: dict, work): ...


def locate(message: dict) -> State:
    return State({"id": "position"}, version=1)


@pytest.mark.parametrize(("handler", "options"), [(count, {}), (locate, {"latest_state": True})])
async def test_a_parse_function_that_blocks_is_reported_with_its_own_remedy(reported, handler, options):
    def decode(delivery):
        reported.wait(LONG)
        return {"owner": "a"}

    consumer = consumer_of(handler, parse=decode, **options)
    assert await consumer.consume_all([delivery()]) == [Processed(None)]
    (warning,) = reported.warnings
    assert f".decode, line {decode.__code__.co_firstlineno + 1}" in warning
    assert "a short timeout and no retries" in warning


@pytest.mark.parametrize(
    ("module", "is_blamed"),
    [
        ("proxy_worker.dispatcher", False),
        ("azure_functions_worker.dispatcher", False),
        ("azure_functions_runtime.bindings.meta", False),
        ("azure.functions.eventhub", False),
        ("azure_helpers", True),
    ],
)
def test_the_workers_own_code_is_not_taken_for_a_handler(module, is_blamed):
    code = compile("sys._getframe()", "/azure-functions-host/workers/python/module.py", "eval")
    frame = eval(code, {"__name__": module, "sys": sys})  # noqa: S307
    assert (blocking_line([(frame, 1)]) is not None) == is_blamed


async def test_a_healthy_call_survives_a_block_that_is_longer_than_its_deadline_lease_or_timeout(skip_time):
    limits = [{"deadline": SHORT}, {"claims": Claims(lease=SHORT)}, {"timeout": SHORT}]
    limits.append({"deadline": SHORT, "claims": Claims(lease=3 * SHORT)})  # no renewal is due before the deadline
    may_respond, calling = asyncio.Event(), [asyncio.Event() for _ in limits]
    mails = [
        asyncio.create_task(mailer(event, may_respond, **limit).consume(delivery(), retry_budget=0))
        for event, limit in zip(calling, limits, strict=True)
    ]
    for event in calling:
        await event.wait()
    skip_time(3.2 * SHORT.total_seconds())
    may_respond.set()
    assert await asyncio.gather(*mails) == [Processed("sent")] * len(limits)


async def test_a_lease_that_cannot_be_renewed_after_a_block_is_not_blamed_on_the_provider(skip_time):
    calling = asyncio.Event()

    class FailingStore(MemoryStore):
        async def commit(self, partition, operations):
            if calling.is_set():
                raise TransientFailure("The connection was closed.")
            return await super().commit(partition, operations)

    store = FailingStore(partition_property="owner")
    consumer = mailer(calling, asyncio.Event(), claims=Claims(lease=SHORT), store=store)
    mail = asyncio.create_task(consumer.consume(delivery(), retry_budget=0))
    await calling.wait()
    skip_time(1.2 * SHORT.total_seconds())
    with pytest.raises(TransientFailure, match="because the event loop was blocked"):
        await mail
