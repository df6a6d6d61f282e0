"""Tests what ends one run of a handler, and when a copy of a message runs it at all."""

import asyncio
from contextlib import suppress

import pytest

from shared.idempotency import (
    Duplicate,
    Effect,
    OutboxMessage,
    Processed,
    Reason,
    Refused,
    TransientFailure,
    Upsert,
    Versions,
)
from shared.idempotency.handlers.thread_pool import HandlerThreads
from tests.support.consumers import changed_consumer
from tests.support.counter import Bench, add, delivery, kinds, many, spread
from tests.support.effect_bench import EffectBench, virtual_time
from tests.support.memory_queries import documents_with
from tests.support.relaying import EVENTS


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("then", [None, Refused("No account."), KeyError("total")])
async def test_a_run_whose_read_failed_is_retried_whatever_the_handler_does_next(inbox, then, size):
    async def handler(message, work):
        try:
            total = (await work.get("account"))["total"]
        except TransientFailure:
            if then:
                raise then from None
            total = 0
        work.upsert({"id": "account", "total": total + message["amount"]})

    await inbox.memory.commit("1", [Upsert("account", {"total": 1000})])
    inbox.store.on_read = [TransientFailure("429")]
    assert kinds(await inbox.consumer(handler=handler).consume_all(many(size))) == [Processed] * size
    assert (await inbox.total(), inbox.clock.slept) == (1000 + size, [0.05])


async def test_a_handler_whose_read_failed_makes_no_external_call(inbox):
    paid = []

    async def handler(message, work):
        total = 0
        with suppress(TransientFailure):
            total = (await work.get("account"))["total"]

        async def pay(key):
            paid.append(total)

        await work.effect("pay", pay, request=message)

    await inbox.memory.commit("1", [Upsert("account", {"total": 1000})])
    inbox.store.on_read = [TransientFailure("429")]
    await inbox.consumer(handler=handler, effects=(Effect(name="pay"),)).consume(delivery())
    assert paid == [1000]


async def test_a_document_whose_read_timed_out_in_the_handler_is_not_overwritten(inbox):
    async def handler(message, work):
        total = 0
        with suppress(TimeoutError):
            total = (await asyncio.wait_for(work.get("account"), 0.01))["total"]
        work.upsert({"id": "account", "total": total + message["amount"]})

    await inbox.memory.commit("1", [Upsert("account", {"total": 1000})])
    inbox.store.on_read = [asyncio.Event().wait]
    await inbox.consumer(handler=handler).consume(delivery())
    assert await inbox.total() == 1005


@pytest.mark.parametrize(
    "use",
    [
        lambda work: work.get("account"),
        lambda work: work.find(),
        lambda work: work.create({"id": "late"}),
        lambda work: work.upsert({"id": "late"}),
        lambda work: work.replace({"id": "account"}),
        lambda work: work.delete("account"),
        lambda work: work.publish(OutboxMessage(destination="events", body=b"late")),
        lambda work: work.effect("pay", asyncio.sleep, request={"cents": 5}),
        lambda work: work.completed_effect("pay"),
    ],
)
@pytest.mark.parametrize("fails", [False, True])
async def test_a_unit_of_work_refuses_use_after_its_handler_has_ended(inbox, use, fails):
    kept = []

    async def handler(message, work):
        kept.append(work)
        await add(message, work)
        if fails:
            raise Refused("no")

    await inbox.consumer(handler=handler, publishes=(EVENTS,)).consume_all(many(2))
    for work in kept:
        with pytest.raises(RuntimeError, match="already ended"):
            use(work)


async def test_awaiting_a_cancelled_task_is_an_unexpected_exception(inbox):
    async def handler(message, work):
        task = asyncio.create_task(asyncio.sleep(1))
        task.cancel()
        await task

    with pytest.raises(RuntimeError, match="cancelled"):
        await inbox.consumer(handler=handler).consume(delivery(), retry_budget=2)
    assert inbox.clock.slept == [1]


@pytest.mark.parametrize(
    ("document", "named"),
    [
        ({"id": "order", "line": {"sku": 820982911946154508}}, "line.sku"),
        ({"id": "order", "prices": [1, float("nan")]}, "prices[1]"),
        ({"id": "a/b"}, "'a/b'"),
        ({"id": "x" * 300}, "255 bytes"),
    ],
)
async def test_what_can_never_be_stored_is_rejected_at_once_and_named(inbox, document, named):
    async def handler(message, work):
        work.upsert(document if work.delivery.message_id == "1-2" else {"id": work.delivery.message_id})

    *healthy, last = await inbox.consumer(handler=handler).consume_all(many(3))
    assert (kinds(healthy), last.reason, inbox.clock.slept) == ([Processed] * 2, Reason.FAILED, [])
    assert named in last.description
    assert last.is_from_library


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("check_first", [False, True])
async def test_check_first_keeps_a_copy_from_running_the_handler_for_one_more_request(check_first, size):
    runs = []

    async def handler(message, work):
        runs.append(message)

    bench = Bench(handler=handler)
    await bench.consumer(check_first=check_first).consume_all(many(size))
    assert len(bench.store.calls) == 1 + check_first
    after_a_restart = bench.consumer(check_first=check_first)
    assert kinds(await after_a_restart.consume_all(many(size))) == [Duplicate] * size
    assert len(runs) == (size if check_first else 2 * size)


async def test_a_handler_cannot_overwrite_a_version_counter_that_it_has_not_read(inbox):
    versions = Versions(lambda _: 1, entity=lambda _: "order", strict=True)
    await inbox.consumer(versions=versions).consume(delivery())
    [counter] = documents_with(inbox.memory, "type", "version")

    async def overwrite(message, work):
        work.upsert({"id": counter.id})

    outcome = await inbox.consumer(name="import", handler=overwrite).consume(delivery())
    assert "belongs to the library" in outcome.description
    assert await inbox.memory.read("1", counter.id) == counter


@virtual_time
async def test_an_async_handler_does_not_wait_for_the_threads_of_its_consumers_def_handlers():
    bench = EffectBench()
    consumer = bench.consumer(handler=lambda *_: asyncio.sleep(1), threads=HandlerThreads(1))
    consumer = changed_consumer(consumer, runs_in_thread=False)

    await asyncio.gather(*map(consumer.consume, spread(3)))
    assert bench.clock.monotonic() == pytest.approx(1)
