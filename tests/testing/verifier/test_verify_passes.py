"""Tests that `verify` accepts correct handlers."""

import asyncio
import itertools
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from idempotent_consumers import AfterRejection, Effect, Occurrence, Refused, State, TransientFailure, Versions
from idempotent_consumers.app import Entity, Topology
from idempotent_consumers.testing import Message, Request, Tick, verify
from pydantic import BaseModel

from shared.idempotency import DestinationKind

from ..apps import add, bank, body, cloud_event, deposit, queue_app, real_call

SCHEDULES = 25
TWO = [("in", body(5)), ("in", body(7))]
NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)


async def passes(app, messages=TWO, **options):
    result = await verify(app, messages, schedules=SCHEDULES, **options)
    assert len(result.faults) == 5, "every kind of fault was injected"
    assert not result.warnings
    return result


async def no_overdraft(message: dict, work):
    if await add(work, message["cents"]) < 0:
        raise Refused("Insufficient funds.")


async def sleeps_and_gathers(message: dict, work):
    async with asyncio.timeout(60):
        await asyncio.gather(add(work, 1, "x"), add(work, 2, "y"), asyncio.sleep(abs(message["cents"])))
    await add(work, await asyncio.to_thread(abs, message["cents"]))


async def task_group(message: dict, work):
    async with asyncio.TaskGroup() as group:
        group.create_task(add(work, 1, "x"))
        group.create_task(no_overdraft(message, work))


async def first_one_wins(message: dict, work):
    work.create({"id": "winner", "cents": message["cents"]})


async def last_one_wins(message: dict, work):
    work.upsert({"id": "winner", "cents": message["cents"]})


async def toggles(message: dict, work):
    if await work.get("flag"):
        work.delete("flag")
    else:
        work.create({"id": "flag", "cents": message["cents"]})


async def waits_for_funds(message: dict, work):
    if await add(work, message["cents"]) < 0:
        raise TransientFailure("The deposit has not arrived.")


async def wraps_errors(message: dict, work):
    try:
        await deposit(message, work)
    except Exception as error:
        raise RuntimeError("The deposit failed.") from error


@pytest.mark.parametrize(
    "handler",
    [
        no_overdraft,
        sleeps_and_gathers,
        task_group,
        first_one_wins,
        last_one_wins,
        toggles,
        waits_for_funds,
        wraps_errors,
    ],
)
async def test_a_correct_handler_passes(handler):
    await passes(queue_app(handler), [("in", body(-5)), ("in", body(9)), ("in", body(-3))])


async def test_the_seed_decides_the_search():
    first, again, other = [await passes(queue_app(deposit), seed=seed) for seed in (1, 1, 2)]
    assert first == again != other


async def test_every_kind_of_trigger_writing_one_document_passes():
    app, required_options = bank()
    app.on_subscription("topic", "all", **required_options)(deposit)
    app.on_event_hub("hub", **required_options, keyless=True, function_name="hub")(deposit)
    app.on_http("accounts/{account}", **required_options, function_name="http")(no_overdraft)
    app.on_webhook("hook", allowed_origins=["bank"], **required_options, function_name="hook")(deposit)

    @app.on_timer("0 0 12 * * *", name="a", container=required_options["container"])
    async def interest(message: Occurrence, work):
        await add(work, await add(work, 0))

    http = [Request("POST", "accounts/a", body(-3)), Request("POST", "hook", cloud_event("1", body(11)))]
    await passes(app, [("topic", body(5)), Message("hub", body(7), message_id=""), *http, Tick("a", NOON)])


async def test_a_batch_of_cloud_events_is_not_one_transaction():
    async def append(message: dict, work):
        await add(work, await add(work, message["cents"]))

    batch = [cloud_event("1", body(1)), cloud_event("2", body(2, "b")), cloud_event("3", body(3))]
    other = [cloud_event("4", body(4, "b")), cloud_event("5", body(5))]
    await passes(queue_app(append), [("in", batch), ("in", other)])


async def test_a_catch_up_timer_passes():
    app, required_options = bank()
    app.on_queue("in", **required_options)(deposit)

    async def due(now):
        for minutes in (1, 0):
            yield Occurrence("a", now.replace(second=0) - timedelta(minutes=minutes))

    @app.on_timer("0 * * * * *", name="a", container=required_options["container"], due=due)
    async def interest(message: Occurrence, work):
        await add(work, await add(work, 0))

    await passes(app, [TWO[0], Tick("a", NOON), TWO[1]])


@pytest.mark.parametrize("after_rejection", AfterRejection)
async def test_a_session_with_a_refused_message_passes(after_rejection):
    app, required_options = bank()
    app.on_queue("steps", **required_options, sessions=True, after_rejection=after_rejection)(no_overdraft)
    app.on_queue("in", **required_options)(deposit)
    await passes(app, [*(Message("steps", body(cents), session_id="a") for cents in (1, -4, 6)), TWO[0]])


async def test_a_handler_may_rely_on_the_order_of_a_session():
    async def step(message: dict, work):
        before = (await work.get(str(message["cents"] - 1)))["id"] if message["cents"] else None
        work.upsert({"id": str(message["cents"]), "after": before})

    await passes(queue_app(step, sessions=True), [Message("in", body(n), session_id="a") for n in range(3)])


@pytest.mark.parametrize("strict", [False, True])
async def test_versioned_messages_sent_out_of_order_pass(strict):
    app = queue_app(
        deposit, versions=Versions(lambda delivery: int(delivery.message_id), strict=strict, entity="account")
    )
    await passes(app, [Message("in", body(n), message_id=str(n)) for n in (2, 3, 1)])


async def test_a_latest_state_consumer_passes():
    app, required_options = bank()

    @app.on_event_hub("in", **required_options, latest_state=True)
    def price(message: dict):
        return State({"id": "price", "cents": message["cents"]}, message["cents"])

    await passes(app)


async def test_deleting_the_entity_that_carries_a_marker_passes():
    app, required_options = bank()
    app.on_queue("in", **required_options, entity_id=lambda delivery: "winner")(first_one_wins)

    @app.on_queue("close", **required_options)
    async def close(message: dict, work):
        if await work.get("winner"):
            work.delete("winner")

    await passes(app, [*TWO, ("close", body())])


@pytest.mark.parametrize("provider", [{}, {"look_up": real_call}, {"keys_honoured_for": timedelta(days=1)}])
async def test_a_refused_effect_with_compensation_passes(provider):
    numbers = itertools.count()

    async def pay(message: dict, work):
        holds = await asyncio.gather(*(work.effect("hold", real_call, key=seat, request=message) for seat in (1, 2)))
        try:
            receipt = await work.effect("charge", real_call, request=message)
        except Refused:
            receipt = await work.effect("release", real_call, request=message)
        work.upsert({"id": f"receipt-{await add(work, 1)}", "holds": holds, "receipt": receipt})

    app = queue_app(pay, effects=[Effect(name=name, **provider) for name in ("hold", "charge", "release")])
    await passes(app, effects={"charge": lambda call: Refused("No.") if call.message["cents"] == 7 else next(numbers)})


async def test_subscribers_of_messages_with_generated_ids_pass():
    app, required_options = bank()
    events, received = app.topic("events"), set()

    @app.on_queue("in", **required_options, publishes=[events])
    async def order(message: dict, work):
        work.create({"id": uuid4().hex, "audit": [{"at": datetime.now(UTC).isoformat()}]})
        work.publish(events.message(body(await deposit(message, work), id=uuid4().hex)))

    @app.on_subscription("events", "totals", container=required_options["container"], partition="id")
    async def total(message: dict, work):
        received.add(await deposit(message, work))

    await passes(app, ignore=["id", "audit.at"])
    assert received >= {5, 7, 12}


async def test_a_handler_that_reschedules_itself_passes():
    app, required_options = bank()
    queue = app.queue("in")

    @app.on_queue("in", **required_options, publishes=[queue])
    async def remind(message: dict, work):
        await deposit(message, work)
        work.publish(queue.message(message, delay=timedelta(days=1)))

    await passes(app)


async def test_a_generated_id_that_returns_through_another_partition_passes():
    app, required_options = bank()
    placed, paid = app.queue("placed"), app.queue("paid")
    payments = app.container("payments", partition_key="/order")

    @app.on_queue("in", **required_options, publishes=[placed])
    async def place(message: dict, work):
        work.create({"id": (id := uuid4().hex), "cents": message["cents"]})
        work.publish(placed.message(body(order=id)))

    @app.on_queue("placed", container=payments, partition="order", publishes=[paid])
    async def pay(message: dict, work):
        await deposit(message, work)
        work.publish(paid.message(message))

    @app.on_queue("paid", **required_options)
    async def confirm(message: dict, work):
        work.replace(await work.get(message["order"]) | {"paid": True})

    await passes(app, ignore=["id", "order"])


async def test_a_resource_that_a_consumer_also_writes_passes():
    class Account(BaseModel):
        cents: int

    app, required_options = bank()
    app.resource("accounts/{id}", name="account", container=required_options["container"], model=Account, writable=True)

    @app.on_queue("in", **required_options)
    async def credit(message: dict, work):
        await add(work, message["cents"], "a")

    await passes(app, [Request("PUT", "accounts/a", {"cents": 1}), Request("GET", "accounts/a"), TWO[0]])


async def test_a_destination_that_sends_immediately_passes():
    app, required_options = bank()
    events = Entity("events", DestinationKind.TOPIC, send_immediately=True)

    @app.on_queue("in", **required_options, publishes=[events])
    async def announce(message: dict, work):
        work.publish(events.message(body(await deposit(message, work))))

    await passes(app)


async def test_a_sessions_message_may_be_rejected_on_its_last_delivery():
    app, options = bank(
        topology=Topology.from_json({"queues": {"in": {"requiresSession": True, "maxDeliveryCount": 2}}})
    )

    @app.on_queue("in", **options, sessions=True)
    async def convert(message: dict, work):
        raise TransientFailure("The rates are missing.", retry_after=3600)

    result = await verify(app, [Message("in", body(), session_id="a")], schedules=0)
    assert result.outcomes.keys() == {"Failed"}
