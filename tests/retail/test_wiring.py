"""The parts put together, over the stand-in for Cosmos DB and the real SDK."""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from local.cosmos import Cosmos
from local.payments import Provider
from local.payments.requests import Fault
from shared.app.consumers import DEFAULT_RETENTION
from shared.consumers import WEBHOOK_RETENTION
from shared.idempotency import Duplicate, IdempotentConsumer, Line, Processed, SystemClock, TransientFailure
from shared.transports import event_hubs
from shared.transports.event_hubs import StreamConsumer
from shared.transports.http import HttpConsumer
from shared.transports.service_bus import QueueConsumer, SubscriptionConsumer
from shared.transports.timer import CatchUpConsumer
from shared.transports.webhooks import WebhookConsumer
from shared.wiring import TOPOLOGY, App, by_name
from tests import examples
from tests.event_batches import Sent, batch, context, movement

TOPOLOGY_FILE = Path(__file__).parents[2] / "topology.json"
NO_STORAGE = (
    "AccountName=shop;AccountKey=a2V5;TableEndpoint=http://127.0.0.1:1/shop;BlobEndpoint=http://127.0.0.1:1/shop"
)
"""Settings that are right, of an account at which nothing listens."""


def settings(cosmos: Cosmos) -> dict[str, str]:
    """For an app whose database answers, and neither storage nor brokers."""
    return {"CosmosConnection": cosmos.connection_string, "AzureWebJobsStorage": NO_STORAGE} | examples.SERVICES


@asynccontextmanager
async def started(environment: dict[str, str]) -> AsyncIterator[App]:
    """A worker's app, closed at the end."""
    app = App(environment)
    try:
        yield app
    finally:
        await app.close()


@pytest.fixture
async def cosmos() -> AsyncIterator[Cosmos]:
    async with Cosmos.serving(topology=TOPOLOGY_FILE) as server:
        yield server


async def test_an_order_and_a_customer_are_processed_once_by_whatever_worker(cosmos: Cosmos) -> None:
    """What one worker committed, another one that remembers nothing finds."""
    registration = examples.delivery(
        examples.register_customer_body(), source="customers", message_id=examples.CUSTOMER_ID
    )
    for expected in (Processed, Duplicate):
        async with started(settings(cosmos)) as app:
            assert isinstance(await app.consumer("place_order").consumer.consume(examples.delivery()), expected)
            assert isinstance(await app.consumer("register_customer").consumer.consume(registration), expected)


CONSUMERS = App({}).consumers


@pytest.mark.parametrize("name", CONSUMERS)
async def test_a_consumer_is_called_as_its_handler_and_keeps_markers_for_as_long_as_what_it_reads(name: str) -> None:
    """A declaration copied from another keeps the other's name, handler or retention all too easily."""
    match declared := CONSUMERS[name]:
        case QueueConsumer(queue=queue):
            retention = TOPOLOGY.queue(queue).retention()
        case SubscriptionConsumer(topic=topic, subscription=subscription):
            retention = TOPOLOGY.topic(topic).retention(subscription)
        case StreamConsumer(hub=hub):
            retention = TOPOLOGY.event_hub(hub).retention()
        case WebhookConsumer():
            retention = WEBHOOK_RETENTION
        case HttpConsumer() | CatchUpConsumer():  # what they make is its own marker: this is its tombstone's life
            retention = DEFAULT_RETENTION
    consumer = declared.consumer
    assert consumer.name == name
    if isinstance(consumer, IdempotentConsumer):
        assert consumer.handler.__name__ == name
        assert getattr(consumer.placement, "retention", retention) == retention


@pytest.mark.parametrize("queue", TOPOLOGY.queues)
def test_a_line_is_kept_where_the_broker_keeps_one(queue: str) -> None:
    """Sessions, how long they are locked, and how often their messages come: as the topology says."""
    limits = TOPOLOGY.queue(queue)
    [declared] = [each for each in CONSUMERS.values() if isinstance(each, QueueConsumer) and each.queue == queue]
    expected = (limits.lock_duration, Line(limits.max_delivery_count)) if limits.requires_session else (None, None)
    assert (declared.session_lock, declared.consumer.line) == expected


def test_nothing_that_the_topology_lacks_can_be_declared() -> None:
    """A misspelt queue or hub, or a name that is taken, is found when the declarations are put together."""
    orders, movements, notifications = (
        CONSUMERS[name] for name in ("place_order", "record_movement", "notify_customer")
    )
    with pytest.raises(LookupError, match="no queue 'order'"):
        by_name([replace(orders, queue="order")])
    with pytest.raises(LookupError, match="no topic 'order-event'"):
        by_name([replace(notifications, topic="order-event")])
    with pytest.raises(LookupError, match="no subscription 'notification'"):
        by_name([replace(notifications, subscription="notification")])
    with pytest.raises(LookupError, match="no event hub 'movements'"):
        by_name([replace(movements, hub="movements")])
    with pytest.raises(ValueError, match="'place_order'"):
        by_name([orders, orders])


def test_what_is_not_declared_is_said_with_what_is() -> None:
    """Also when it is declared, and reads something else."""
    app = App({})
    with pytest.raises(LookupError, match=r"no QueueConsumer 'place_orders', only .*place_order"):
        app.consumer("place_orders")
    with pytest.raises(LookupError, match=r"no StreamConsumer 'place_order', only .*record_movement"):
        app.stream_consumer("place_order")
    with pytest.raises(LookupError, match=r"no SubscriptionConsumer 'place_order', only .*notify_customer"):
        app.subscription_consumer("place_order")
    with pytest.raises(LookupError, match=r"from container 'stock', only from \['customers', 'orders'\]"):
        app.relay("stock")


class Late(SystemClock):
    """Of a worker that died an hour ago."""

    def now(self) -> datetime:
        return super().now() - timedelta(hours=1)


async def test_a_charge_that_nobody_confirmed_is_found_out(cosmos: Cosmos) -> None:
    """Its worker died. The timer asks the provider, and the message, if it comes, needs to ask nobody."""
    async with Provider.serving() as provider, started(settings(cosmos) | {"PaymentsUrl": provider.endpoint}) as app:
        charging = app.subscription_consumer("charge_payment").consumer
        provider.faults.add(Fault(when="after", hold=True))
        dying = asyncio.create_task(replace(charging, clock=Late()).consume(examples.order_placed()))
        while not provider.faults.holds():  # noqa: ASYNC110 - the provider has no event for it
            await asyncio.sleep(0.01)
        dying.cancel()
        await asyncio.gather(dying, return_exceptions=True)
        await app.reconcile()
        provider.faults.add(Fault(status=503, times=None))
        assert isinstance(await charging.consume(examples.order_placed(), patience=0), Processed)
        assert len(provider.books.entries()) == 1


async def test_a_batch_of_movements_is_one_commit_an_article(cosmos: Cosmos) -> None:
    """Whatever the batch's size; what another worker committed is found in one request an article."""
    sent = [movement(f"{sku}-{n}", sku, quantity=1) for n in range(10) for sku in ("sku-1", "sku-2")]
    for retry, expected in ((0, {"Read": 2, "Batch": 2}), (1, {"Query": 2})):
        async with started(settings(cosmos)) as app:
            movements = app.stream_consumer("record_movement")
            # The SDK learns the container's layout from its first requests.
            await event_hubs.consume(movements, batch(movement(f"first-{retry}", "sku-9")), context(retry))
            cosmos.requests.clear()
            await event_hubs.consume(movements, batch(*sent), context(retry))
            assert Counter(entry.operation for entry in cosmos.requests.entries()) == expected
            level = await movements.consumer.store.read("sku-2", "level")
            assert level is not None
            assert (level.body["sum"], level.body["count"]) == ("10", 10)


@pytest.mark.parametrize("storage", ["", "hunter2", "AccountName=shop"])
async def test_wrong_storage_settings_are_an_outage_at_the_first_delivery(cosmos: Cosmos, storage: str) -> None:
    """Told by health and by whatever comes first, not only when the first event has to be parked."""
    async with started(settings(cosmos) | {"AzureWebJobsStorage": storage}) as app:
        assert await app.ailment() == "SettingsError"
        with pytest.raises(TransientFailure, match="AzureWebJobsStorage"):
            await app.consumer("place_order").consumer.consume(examples.delivery(), patience=0)
        with pytest.raises(TransientFailure, match="AzureWebJobsStorage"):
            await event_hubs.consume(app.stream_consumer("record_movement"), batch(Sent(key="sku-1")), context())


async def test_every_faulty_setting_is_told_by_whoever_comes_first() -> None:
    """Those of every service in one message, to a queue's consumer as to a parking lot."""
    async with started({}) as app:
        for told in ("CosmosConnection", "AzureWebJobsStorage", *examples.SERVICES):
            with pytest.raises(TransientFailure, match=f"{told}: Expected"):
                await app.consumer("place_order").consumer.consume(examples.delivery(), patience=0)
            with pytest.raises(TransientFailure, match=f"{told}: Expected"):
                await event_hubs.consume(app.stream_consumer("record_movement"), batch(Sent(key="sku-1")), context())


async def test_poison_waits_for_storage_that_is_down_and_good_events_do_not(cosmos: Cosmos) -> None:
    """The batch comes again until storage is back; the good events in it are done."""
    async with started(settings(cosmos)) as app:
        subscribed = app.stream_consumer("record_movement")
        with pytest.raises(TransientFailure, match="parked event was not written: no response"):
            await event_hubs.consume(subscribed, batch(Sent(key="sku-1"), movement()), context())
        assert await subscribed.consumer.store.read("sku-1", "level")


@pytest.mark.parametrize("name", ["CosmosConnection", "AzureWebJobsStorage"])
async def test_a_host_that_cannot_be_one_is_a_fault_of_the_setting(cosmos: Cosmos, name: str) -> None:
    """Named to messages and to health, and not an error of some codec deep down."""
    connection = {
        "CosmosConnection": "AccountEndpoint=https://shop..documents.azure.com:443/;AccountKey=a2V5;",
        "AzureWebJobsStorage": "AccountName=shop;AccountKey=a2V5;EndpointSuffix=core..windows.net",
    }
    async with started(settings(cosmos) | {name: connection[name]}) as app:
        assert await app.ailment() == "SettingsError"
        with pytest.raises(TransientFailure, match=f"{name}: Expected"):
            await app.consumer("place_order").consumer.consume(examples.delivery(), patience=0)


async def test_what_nobody_foresaw_while_opening_is_an_outage_by_its_class(
    cosmos: Cosmos, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Messages wait, and health says what it is."""

    async def broken(*_: object, **__: object) -> None:
        raise LookupError("hunter2")

    monkeypatch.setattr("shared.app.clients.open_container", broken)
    async with started(settings(cosmos)) as app:
        assert await app.ailment() == "LookupError"
        with pytest.raises(TransientFailure, match="LookupError") as told:
            await app.consumer("place_order").consumer.consume(examples.delivery(), patience=0)
        assert "hunter2" not in str(told.value)


async def test_health_tells_whatever_reading_raises(cosmos: Cosmos, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty 500 would tell nobody anything."""

    async def broken(*_: object, **__: object) -> None:
        raise ZeroDivisionError

    async with started(settings(cosmos)) as app:
        monkeypatch.setattr("shared.stores.cosmos.CosmosStore.read", broken)
        assert await app.ailment() == "ZeroDivisionError"


async def test_settings_are_read_once(cosmos: Cosmos) -> None:
    """What is changed beneath a running worker has no effect: half of an app would follow it."""
    environment = settings(cosmos)
    async with started(environment) as app:
        assert await app.ailment() is None
        environment.clear()
        with pytest.raises(TransientFailure, match="no response"):
            await event_hubs.consume(app.stream_consumer("record_movement"), batch(Sent(key="sku-1")), context())


async def test_containers_are_checked_once_and_new_messages_cost_one_request(cosmos: Cosmos) -> None:
    """The start asks what it must; after that a new message is one batch."""
    async with started(settings(cosmos)) as app:
        orders = app.consumer("place_order").consumer
        await orders.consume(examples.delivery())
        cosmos.requests.clear()
        for order_id in ("1002", "1003"):
            await orders.consume(
                examples.delivery(examples.place_order_body(order_id), message_id=f"{order_id}/placed")
            )
        assert [entry.operation for entry in cosmos.requests.entries()] == ["Batch", "Batch"]


async def test_a_missing_setting_is_an_outage_until_it_is_there(cosmos: Cosmos) -> None:
    """A deployment without its settings holds messages; it does not dead-letter a queue in seconds."""
    environment: dict[str, str] = {}
    async with started(environment) as app:
        orders = app.consumer("place_order").consumer
        with pytest.raises(TransientFailure, match="CosmosConnection"):
            await orders.consume(examples.delivery(), patience=0)
        environment |= settings(cosmos)
        assert isinstance(await orders.consume(examples.delivery()), Processed)


async def test_a_container_that_is_not_there_stops_its_own_consumer_only(tmp_path: Path) -> None:
    """Customers wait for the container; orders go on."""
    file = tmp_path / "topology.json"
    file.write_text(json.dumps({"database": "retail", "containers": {"orders": {"partitionKeyPath": "/orderId"}}}))
    async with (
        Cosmos.serving(topology=file) as server,
        started(settings(server)) as app,
    ):
        assert isinstance(await app.consumer("place_order").consumer.consume(examples.delivery()), Processed)
        assert await app.ailment() == "ContainerUnusable"


async def test_a_database_that_answers_is_healthy_and_one_that_is_gone_is_not(cosmos: Cosmos) -> None:
    """Before the first message as well as after it."""
    async with started(settings(cosmos)) as app:
        assert await app.ailment() is None
    async with Cosmos.serving(topology=TOPOLOGY_FILE) as server, started({}) as app:
        gone = settings(server)
        assert await app.ailment() == "SettingsError"
    async with started(gone) as app:
        assert await app.ailment() == "ServiceRequestError"
