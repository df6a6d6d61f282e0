"""Tests `%Setting%` in names: the app uses them as declared, and resolves them only to address a service."""

import json
import runpy
from contextlib import aclosing
from pathlib import Path

import pytest

from shared.app import Adapters, IdempotentApp, Runtime, SettingsError
from shared.app.declarations.setting_names import name_settings, resolve, resolved_topology
from shared.idempotency import Delivery, Duplicate, Processed, TransientFailure
from shared.operations.errors import InvalidRequest
from shared.operations.replay.inputs import reader_of
from shared.stores.memory import MemoryStore
from shared.testing import Harness, Message, verify
from tests.support.outgoing import outgoing
from tests.support.relaying import ScriptedSender, unsent_in

APP = Path(__file__).with_name("named_app") / "function_app.py"
SETTINGS = {
    "OrdersQueue": "orders",
    "Events": "events",
    "Totals": "totals",
    "Stage": "test",
    "MailTable": "mails",
    "Shop__Database": "shop",
    "BillingHour": "3",
}
ORDER = {"customer": "c1", "order": "o1"}


@pytest.fixture
def app():
    return runpy.run_path(APP)["app"]


def test_settings_are_found_as_the_host_finds_them():
    assert resolve("%a%-%B:c%/100%", {"A": "1", "b__C": "2"}) == "1-2/100%"


def test_every_name_and_schedule_declares_its_settings(app):
    assert sorted(name_settings(app.declarations)) == sorted(SETTINGS)


def test_bindings_keep_their_expressions_for_the_host(app):
    bindings = {each.get_function_name(): json.loads(each.get_raw_bindings()[0]) for each in app.get_functions()}
    assert bindings["place"]["queueName"] == "%OrdersQueue%"
    relay = bindings["relay_orders-Stage_outbox"]
    assert (relay["databaseName"], relay["leaseContainerPrefix"]) == ("%Shop:Database%", "relay-orders-%Stage%")


@pytest.mark.parametrize(
    ("changed", "error"),
    [
        ({"Stage": "", "BillingHour": ""}, "Stage: Expected .* missing or empty. BillingHour: Expected"),
        ({"OrdersQueue": "Key=secret;"}, r"queues\.%OrdersQueue%: Input should be"),
        ({"Stage": "secret!"}, r"topics\.%Events%\.subscriptions\.mail-%Stage%: Input should be"),
        ({"OrdersQueue": "%secret%"}, "not a reference to another setting"),
        ({"Events": "orders"}, "A queue and a topic cannot share a name"),
    ],
)
def test_a_bad_value_is_named_but_not_shown(app, changed, error):
    with pytest.raises(SettingsError, match=error) as raised:
        resolved_topology(app.declarations, SETTINGS | changed)
    assert "secret" not in str(raised.value)


async def test_a_missing_setting_is_logged_at_start_up_and_fails_the_health_check(caplog, monkeypatch):
    monkeypatch.delenv("BillingSchedule", raising=False)
    monkeypatch.setenv("AzureWebJobsStorage", "UseDevelopmentStorage=true")
    app = IdempotentApp(strict=True)

    @app.on_timer("%BillingSchedule%", name="billing", catch_up=True, container=app.table("bills", partition_key="/p"))
    async def bill(due: Delivery, work): ...

    assert "bill" in [each.get_function_name() for each in app.get_functions()]
    assert [record.levelname for record in caplog.records if "BillingSchedule" in record.message] == ["ERROR"]
    async with aclosing(app.runtime) as runtime:
        assert await runtime.ailment() == "SettingsError"


async def test_without_its_setting_a_store_or_sender_fails_like_an_outage(app):
    connection = "Endpoint=sb://127.0.0.1/;SharedAccessKeyName=n;SharedAccessKey=k"
    environment = dict.fromkeys(["ServiceBusConnection", "EventHubConnection"], connection)
    async with aclosing(Runtime(app, environment)) as runtime:
        for name, setting in {"orders-%Stage%": "Shop:Database", "%MailTable%": "MailTable"}.items():
            with pytest.raises(TransientFailure, match=f"{setting}: Expected"):
                await runtime.stores[name].read("c1", "o1")
        for name, outlet in runtime.relays["orders-%Stage%"].outlets.items():
            with pytest.raises(TransientFailure, match=f"{name}, but the setting is missing"):
                await outlet.sender.send([outgoing()])


def test_a_capture_file_has_the_real_name_of_its_hub(app):
    declared, path = Runtime(app, {}).consumers["%Totals%/%Stage%"], "/0/2026/01/01/00/00/00.avro"
    assert reader_of(f"totals{path}", declared, SETTINGS).subscribed.hub == "%Totals%"
    with pytest.raises(InvalidRequest, match="reads totals"):
        reader_of(f"other{path}", declared, SETTINGS)


async def test_the_harness_needs_no_settings(app):
    harness = Harness(app)
    assert isinstance(await harness.send("%OrdersQueue%", ORDER, message_id="m1"), Processed)
    assert isinstance(await harness.redeliver("m1"), Duplicate)
    assert [each["id"] for each in await harness.documents("%MailTable%")] == ["o1"]


async def test_verify_needs_no_settings(app):
    assert (await verify(app, [Message("%OrdersQueue%", ORDER, message_id="m1")], schedules=5)).schedules


async def test_nothing_stored_depends_on_the_values():
    store, sender = MemoryStore(partition_property="customer"), ScriptedSender()

    def deployed(queue, topic, environment, **options):
        app = IdempotentApp(database="shop", strict=True)
        orders, events = app.container("orders", partition_key="/customer"), app.topic(topic)

        @app.on_queue(queue, container=orders, partition="customer", publishes=[events], **options)
        async def place(message: dict, work):
            work.publish(events.message(work.origin.delivery.message_id))

        return Runtime(app, environment, Adapters(store=lambda _: store, sender=lambda _: sender))

    async def deliver(runtime, id):
        (declared,) = runtime.consumers.values()
        delivery = Delivery(source=declared.source, message_id=id, body=json.dumps(ORDER).encode())
        return type(await declared.consumer.consume(delivery))

    literal = deployed("orders", "events", {})
    moved, repointed = (
        deployed("%OrdersQueue%", "%Events%", values, renamed_from="orders")
        for values in (SETTINGS, {"OrdersQueue": "orders-v2", "Events": "events-v2"})
    )
    assert await deliver(literal, "1") is Processed
    assert [await deliver(moved, id) for id in "12"] == [Duplicate, Processed]
    await moved.relays["orders"].relay(await unsent_in(store), retry_budget=0)
    assert await deliver(moved, "3") is Processed
    assert [await deliver(repointed, id) for id in "123"] == [Duplicate] * 3
    await repointed.relays["orders"].relay(await unsent_in(store), retry_budget=0)
    assert sender.texts == ["1", "2", "3"]
