"""Tests that `verify` detects incorrect handlers and explains the failure."""

import asyncio
import itertools
from contextlib import suppress
from uuid import uuid4

import pytest
from idempotent_consumers import Effect, OutboxMessage, Refused, TransientFailure
from idempotent_consumers.testing import Request, verify

from shared.app.handles.context import handler_scope
from shared.idempotency import Create
from shared.idempotency.effects.steps import Steps

from ..apps import TWO, add, bank, body, deposit, failure, queue_app, real_call

CHARGE = [Effect(name="charge", look_up=real_call)]


def skewed_in(container):
    """Return a handler that decides on a read of the container's `store`, which no commit checks."""

    async def skewed(message: dict, work):
        if not await container.store.read(message["account"], str(12 - message["cents"])):
            await asyncio.sleep(message["cents"])
            work.create({"id": str(message["cents"])})

    return skewed


async def test_write_skew_is_reported_without_unrelated_messages():
    app, required_options = bank()
    app.on_queue("in", **required_options)(skewed_in(required_options["container"]))
    report = await failure(app, [("in", body(account="x")), *TWO, ("in", body(account="y"))])
    assert "no serial order" in report
    assert "Use work instead of container.store" in report
    assert [label for label in "ABCD" if f"  {label}: in" in report] == ["B", "C"]


async def test_write_skew_in_subscribers_of_http_requests_is_reported():
    app, required_options = bank()
    events = app.topic("events")
    app.on_subscription("events", "rota", **required_options)(skewed_in(required_options["container"]))

    @app.on_http("leave", **required_options, publishes=[events])
    async def leave(message: dict, work):
        work.publish(events.message(message))

    report = await failure(app, [Request("POST", "leave", each) for _, each in TWO])
    assert "no serial order" in report
    assert "A.1 (events/rota) commits" in report


async def test_deduplication_in_a_global_set_is_reported():
    seen = set()

    async def handler(message: dict, work):
        if message["cents"] not in seen:
            seen.add(message["cents"])
            await deposit(message, work)

    assert "different results in two runs" in await failure(queue_app(handler))


async def test_a_global_counter_in_a_published_message_is_reported():
    numbers = itertools.count()

    async def handler(message: dict, work):
        work.publish(OutboxMessage(destination="out", body=b'{"invoice": %d}' % next(numbers)))

    report = await failure(queue_app(handler), ignore=["voice"])
    assert "A message published to out: body.invoice is" in report
    assert "B: in" not in report


async def test_a_variable_shared_between_partitions_is_reported():
    current = {}

    async def handler(message: dict, work):
        current.update(message)
        await work.get("balance")
        await deposit(current, work)

    assert "cents is 7, expected 5" in await failure(queue_app(handler), [TWO[0], ("in", body(7, "b"))])


async def test_a_write_outside_the_unit_of_work_is_reported():
    app, required_options = bank()

    @app.on_queue("in", **required_options)
    async def handler(message: dict, work):
        await (
            handler_scope()
            .stores[required_options["container"].name]
            .commit("log", [Create(id := uuid4().hex, {"id": id})])
        )

    assert "A document in accounts/log is unexpected" in await failure(app, ignore=["id"])


async def test_a_swallowed_failure_of_a_repeatable_call_is_reported():
    async def handler(message: dict, work):
        with suppress(Exception):
            await work.effect("charge", real_call, request=message)
            await deposit(message, work)

    assert "REQUEST IS LOST" in await failure(queue_app(handler, effects=[Effect(name="charge", repeatable=True)]))


async def test_a_failure_that_needs_two_crashes_is_found_at_random_and_shortened():
    async def handler(message: dict, work):
        await add(work, 0 if work.origin.delivery.attempt > 2 else 1)

    report = await failure(queue_app(handler), schedules=500)
    assert report.count("CRASHES") == 2
    assert "DUPLICATE" not in report


async def test_charging_two_messages_for_the_last_seat_is_reported():
    async def handler(message: dict, work):
        if await add(work, 1) > 1:
            raise Refused("Sold out.")
        await work.effect("charge", real_call, request=message)

    report = await failure(queue_app(handler, effects=CHARGE))
    assert report.startswith("An effect is unaccounted for.")
    assert report.count("calls effect 'charge'") == 2


async def test_an_effect_key_that_changes_on_redelivery_is_reported():
    async def handler(message: dict, work):
        await work.effect("charge", real_call, key=work.origin.delivery.attempt, request=message)

    assert "CRASHES" in await failure(queue_app(handler, effects=CHARGE))


async def test_a_repeated_effect_is_reported(monkeypatch):
    async def handler(message: dict, work):
        await work.effect("charge", real_call, request=message)

    monkeypatch.setattr(Steps, "adopt", lambda self, records: None)
    assert (await failure(queue_app(handler, effects=CHARGE))).startswith("An effect is doubled.")


async def test_an_exception_in_one_order_keeps_its_traceback():
    async def handler(message: dict, work):
        await add(work, 5 if message["cents"] == 5 else (await work.get("balance"))["cents"])

    with pytest.raises(AssertionError, match="B raises TypeError") as raised:
        await verify(queue_app(handler), TWO)
    assert isinstance(raised.value.__cause__, TypeError)


async def always_waits(message: dict, work):
    raise TransientFailure("Not yet.")


async def hangs(message: dict, work):
    await asyncio.Event().wait()


async def needs_a_result(message: dict, work):
    return (await work.effect("charge", real_call, request=message))["id"]


@pytest.mark.parametrize(
    ("handler", "expected"),
    [(always_waits, "never processed"), (hangs, "never finish"), (needs_a_result, "pass effects={'charge': ...}")],
)
async def test_a_handler_that_cannot_complete_is_reported(handler, expected):
    assert expected in await failure(queue_app(handler, effects=CHARGE))


async def test_a_publishing_cycle_is_reported():
    app, required_options = bank()
    queue = app.queue("in")

    @app.on_queue("in", **required_options, publishes=[queue])
    async def echo(message: dict, work):
        work.publish(queue.message(message))

    assert "keep publishing" in await failure(app, TWO[:1])


async def test_an_invalid_message_does_not_pass_silently():
    assert "never reaches its handler" in await failure(queue_app(deposit), [("in", {"acount": "a"})])


@pytest.mark.parametrize(
    ("messages", "options", "expected"),
    [
        ([], {}, "1 to 26"),
        (TWO * 14, {}, "1 to 26"),
        (TWO[0], {}, r"must be a pair \(source, body\)"),
        ([("inn", {})], {}, "'inn'.*'in'"),
        (TWO, {"ignore": "at"}, "list of field names"),
        (TWO, {"schedules": -1}, "0 or more"),
        (TWO, {"effects": {"charge": 1}}, "no effect 'charge'"),
        (TWO, {"documents": [("accounts", "a", {})]}, "id field"),
        (TWO, {"documents": [{"id": "x"}]}, r"\(container, partition, document\)"),
    ],
)
async def test_invalid_arguments_raise_an_explanatory_error(messages, options, expected):
    with pytest.raises((ValueError, TypeError, LookupError), match=expected):
        await verify(queue_app(deposit), messages, **options)
