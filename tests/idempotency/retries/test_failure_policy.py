"""Which failures are retried, for how long, in what order, and which message is blamed."""

import asyncio
from contextlib import suppress
from decimal import Decimal

import pytest

from shared.idempotency import Held, Processed, Reason, Refused, Rejected, TransientFailure, Versions
from tests.support.counter import add, delivery, kinds, many, spread

HOUR = 3600


def numbered(*amounts):
    return [delivery({"amount": n}, message_id=f"m{n}") for n in amounts]


def raising(*errors):
    async def fail(error):
        raise error

    async def handler(message, work):
        async with asyncio.TaskGroup() as group:
            for error in errors:
                group.create_task(fail(error))

    return handler


async def until_done(consumer, batch, hours=2):
    """Run a batch as a stream's retry policy does. Returns the outcomes, if any within `hours`, and the seconds."""
    clock = consumer.clock
    began = clock.monotonic()
    while clock.monotonic() - began < hours * HOUR:
        with suppress(Exception):
            return await consumer.consume_all(batch, retry_budget=0), clock.monotonic() - began
        clock.advance(300)
    return None, hours * HOUR


@pytest.mark.parametrize("failures", [1, 6])
@pytest.mark.parametrize("error", [ConnectionError, TransientFailure])
async def test_later_events_wait_for_one_that_is_retried(inbox, error, failures):
    errors = [error("down")] * failures

    async def flaky(message, work):
        if message["amount"] == 1 and errors:
            raise errors.pop()
        return await add(message, work)

    consumer = inbox.consumer(handler=flaky)
    with suppress(error):
        await consumer.consume_all(numbered(1, 2, 4), retry_budget=2)
    assert [end.result["total"] for end in await consumer.consume_all(numbered(1, 2, 4))] == [1, 3, 7]


@pytest.mark.parametrize("batch", [many(10), spread(10)], ids=["one partition", "ten partitions"])
async def test_successes_before_an_outage_blame_no_message(inbox, batch):
    async def handler(message, work):
        if work.origin.delivery not in batch[:3]:
            raise ConnectionError

    _, seconds = await until_done(inbox.consumer(handler=handler), batch)
    assert seconds == HOUR
    assert {event.others_got_through for event in inbox.events if isinstance(event, Held)} == {False}


async def test_the_last_failure_of_an_outage_is_not_blamed_for_the_first_success(inbox):
    down = {"0", "1"}

    async def handler(message, work):
        if work.origin.partition in down:
            raise ConnectionError

    consumer = inbox.consumer(handler=handler)
    for recovers in (None, None, None, "1"):
        down.discard(recovers)
        with pytest.raises(ConnectionError):
            await consumer.consume_all(spread(2), retry_budget=0)


@pytest.mark.parametrize("bad", [{5}, {5, 6}, {2, 7}])
@pytest.mark.parametrize(("stored", "result"), [(2**60, None), (0, Decimal(1)), (object(), None)])
async def test_an_unstorable_value_fails_only_its_own_event(inbox, stored, result, bad):
    async def handler(message, work):
        await add({"amount": 1}, work)
        if message["amount"] not in bad:
            return None
        work.create({"id": f"odd-{message['amount']}", "value": stored})
        return result

    ends, seconds = await until_done(inbox.consumer(handler=handler), numbered(*range(10)))
    assert {n for n, end in enumerate(ends) if isinstance(end, Rejected)} == bad
    assert await inbox.total() == 10 - len(bad)
    assert seconds < HOUR


async def test_a_missing_version_stalls_its_partition_once(inbox):
    consumer = inbox.consumer(versions=Versions(of=lambda each: int(each.message_id[1:]), strict=True))
    for version, waited in ((2, HOUR), (3, 0)):
        (end,), seconds = await until_done(consumer, numbered(version))
        assert (end.reason, seconds) == (Reason.FAILED, waited)
        assert "Waiting for version 1" in end.description
    await until_done(consumer, numbered(1, 2, 3, 5, 4))
    assert await inbox.total() == 15


async def test_a_handlers_wait_is_bounded(inbox):
    ends, seconds = await until_done(inbox.consumer(handler=raising(TransientFailure("secret"))), many(3))
    assert (kinds(ends), seconds) == ([Rejected] * 3, HOUR)
    assert "secret" not in ends[0].description


@pytest.mark.parametrize(("first", "second"), [(KeyError, TransientFailure), (TransientFailure, KeyError)])
@pytest.mark.parametrize(("failures", "outcome", "most_hours"), [(1, Processed, 1.1), (1000, Rejected, 2)])
async def test_waiting_behind_another_kind_of_failure_uses_none_of_a_messages_own_time(
    inbox, first, second, failures, outcome, most_hours
):
    clock = inbox.consumer().clock
    recovers_at = clock.monotonic() + HOUR + failures * 300

    async def handler(message, work):
        if message["amount"] == 1:
            raise first("broken")
        if clock.monotonic() < recovers_at:
            raise second("down")
        return await add(message, work)

    ends, seconds = await until_done(inbox.consumer(handler=handler), numbered(1, 2, 3), hours=3)
    assert kinds(ends) == [Rejected, outcome, outcome]
    assert HOUR < seconds <= most_hours * HOUR


@pytest.mark.parametrize("call", ["on_read", "on_commit"])
@pytest.mark.parametrize("size", [1, 3])
async def test_a_database_outage_rejects_nothing(inbox, call, size):
    setattr(inbox.store, call, [TransientFailure("down")] * 1000)
    assert await until_done(inbox.consumer(), many(size)) == (None, 2 * HOUR)


async def test_a_rejection_inside_a_task_group_is_a_rejection(inbox):
    assert await inbox.consumer(handler=raising(Refused("no"))).consume(delivery()) == Rejected(Reason.REFUSED, "no")


@pytest.mark.parametrize(
    ("other", "raised"),
    [
        (TransientFailure("later"), TransientFailure),
        (ExceptionGroup("nested", [ConnectionResetError()]), TransientFailure),
        (KeyError(), KeyError),
    ],
)
async def test_the_least_final_exception_of_a_group_decides(inbox, other, raised):
    with pytest.raises(raised):
        await inbox.consumer(handler=raising(Refused("no"), other), transient=(ConnectionError,)).consume(delivery())


async def test_a_declared_transient_exception_is_not_blamed_while_others_succeed(inbox):
    async def handler(message, work):
        if message["amount"] == 5:
            raise ConnectionError

    consumer = inbox.consumer(handler=handler, transient=(ConnectionError,))
    for other in many(5):
        with pytest.raises(TransientFailure, match="ConnectionError"):
            await consumer.consume(delivery())
        assert isinstance(await consumer.consume(other), Processed)


@pytest.mark.parametrize("transient", ["OSError", (OSError(),), (Exception,), (asyncio.CancelledError,)])
def test_invalid_transient_types_are_refused(inbox, transient):
    with pytest.raises(TypeError, match="specific exception classes"):
        inbox.consumer(transient=transient)


@pytest.mark.parametrize(("retry_budget", "slept"), [(210, [210]), (5, [])], ids=["queue", "http"])
async def test_a_long_retry_after_does_not_burn_deliveries(inbox, retry_budget, slept):
    consumer = inbox.consumer(handler=raising(TransientFailure("429", retry_after=300)))
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=retry_budget)
    assert inbox.clock.slept == slept
