"""The app as Microsoft's worker sees it, in a clean process without any setting."""

import asyncio
import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

import function_app
from shared import openapi
from shared.transports.event_hubs import StreamConsumer
from shared.transports.http import HttpConsumer
from shared.transports.service_bus import QueueConsumer, SubscriptionConsumer
from shared.transports.timer import CatchUpConsumer
from shared.transports.webhooks import WebhookConsumer
from shared.wiring import app
from tests.child_process import report_of
from tests.settlement_service import serving

ROOT = Path(__file__).parents[2]
CONSUMERS = app().consumers
OF_SERVICE_BUS = [name for name, each in CONSUMERS.items() if isinstance(each, QueueConsumer | SubscriptionConsumer)]
TOPOLOGY = json.loads((ROOT / "topology.json").read_text())


async def worker(*arguments: str) -> Any:
    """What `tests.run_in_worker` reports, from a process that knows no app setting."""
    return await report_of("tests.run_in_worker", *arguments)


@pytest.fixture(scope="module")
def report() -> dict[str, Any]:
    """What the worker indexed."""
    report = asyncio.run(worker())
    assert "error" not in report, report
    return dict(report)


@pytest.fixture(scope="module")
def functions(report: dict[str, Any]) -> dict[str, list[dict[str, Any]]]:
    """Every function's bindings."""
    return dict(report["functions"])


def triggers(functions: dict[str, list[dict[str, Any]]], kind: str = "serviceBusTrigger") -> dict[str, dict[str, Any]]:
    """The triggers of a kind by function."""
    return {name: binding for name, bindings in functions.items() for binding in bindings if binding["type"] == kind}


def test_the_app_is_indexed_without_any_setting(functions: dict[str, list[dict[str, Any]]]) -> None:
    """A setting that is read on import would hide every function behind "No functions found"."""
    assert set(functions) >= {*CONSUMERS, "health"}


def test_an_instance_starts_without_what_only_some_functions_use(report: dict[str, Any]) -> None:
    """Their SDKs are a quarter of what would be imported: who sends a message or parks an event does it."""
    late = ("azure.servicebus", "azure.eventhub", "azure.storage", "azure.data.tables", "shared.desk")
    assert not [module for module in report["imported"] if module.startswith(late)]


@pytest.mark.parametrize("name", CONSUMERS)
def test_a_consumer_is_handed_to_by_the_function_of_its_name(
    functions: dict[str, list[dict[str, Any]]], name: str
) -> None:
    """And that function is triggered by what the consumer reads: no two of them are mixed up."""
    trigger = functions[name][0]
    match CONSUMERS[name]:
        case QueueConsumer(queue=queue):
            assert trigger["queueName"] == queue
        case SubscriptionConsumer(topic=topic, subscription=subscription):
            assert (trigger["topicName"], trigger["subscriptionName"]) == (topic, subscription)
        case StreamConsumer(hub=hub):
            assert trigger["eventHubName"] == hub
        case HttpConsumer(route=route) | WebhookConsumer(route=route):
            assert trigger["route"] == route
        case CatchUpConsumer():
            assert trigger["type"] == "timerTrigger"


def test_each_container_that_something_is_published_from_has_its_relay(
    functions: dict[str, list[dict[str, Any]]],
) -> None:
    """From the beginning of the feed, with leases that are deployed and that no other function takes."""
    feeds = triggers(functions, "cosmosDBTrigger")
    assert sorted(trigger["containerName"] for trigger in feeds.values()) == sorted(app().relays)
    for name, trigger in feeds.items():
        container = trigger["containerName"]
        assert (name, trigger["leaseContainerPrefix"]) == (f"relay_{container}_outbox", f"relay-{container}")
        assert (trigger["databaseName"], trigger["connection"]) == (TOPOLOGY["database"], "CosmosConnection")
        assert (trigger["leaseContainerName"], trigger["startFromBeginning"]) == (TOPOLOGY["leaseContainer"], True)
        assert trigger["createLeaseContainerIfNotExists"] is False
    assert len({trigger["leaseContainerPrefix"] for trigger in feeds.values()}) == len(feeds)


def test_the_released_names_are_kept(functions: dict[str, list[dict[str, Any]]]) -> None:
    """Function names appear in alerts and scale settings, consumer names in every key."""
    consumers = {
        *("place_order", "register_customer", "advance_order", "notify_customer", "charge_payment"),
        *("record_movement", "price_changed", "accept_order", "note_shipment", "close_of_day"),
    }
    assert set(CONSUMERS) == consumers
    assert set(functions) - consumers == {
        *("get_order", "get_customer", "put_customer", "openapi", "health"),
        *("relay_orders_outbox", "relay_customers_outbox", "sweep_outbox", "reconcile_effects"),
    }
    routes = {trigger["route"] for trigger in triggers(functions, "httpTrigger").values()}
    assert routes == {"orders", "orders/{id}", "customers/{id}", "webhooks/parcels", "openapi.json", "health"}
    assert all(callable(getattr(function_app, name)) for name in functions)
    assert (function_app.PLACE_ORDER.queue, function_app.RELAY_ORDERS.container) == ("orders", "orders")


def test_triggers_read_the_queues_and_subscriptions_of_the_topology(functions: dict[str, list[dict[str, Any]]]) -> None:
    """Each queue and subscription has a consumer, and each consumer one that is deployed."""
    read = triggers(functions).values()
    assert sorted(trigger["queueName"] for trigger in read if "queueName" in trigger) == sorted(TOPOLOGY["queues"])
    offered = [(name, each) for name, topic in TOPOLOGY["topics"].items() for each in topic["subscriptions"]]
    of_topics = [(each["topicName"], each["subscriptionName"]) for each in read if "topicName" in each]
    assert sorted(of_topics) == sorted(offered)


def test_triggers_settle_by_themselves_and_take_bodies_as_bytes(functions: dict[str, list[dict[str, Any]]]) -> None:
    """Completing on return would hide a rejection; decoding as text would mangle what is not UTF-8."""
    for trigger in triggers(functions).values():
        assert trigger["autoCompleteMessages"] is False
        assert trigger["dataType"] == "BINARY"
        assert trigger["connection"] == "ServiceBusConnection"


def test_the_host_does_not_complete_either() -> None:
    """host.json says the same as the triggers, for whoever adds one."""
    options = json.loads((ROOT / "host.json").read_text())["extensions"]["serviceBus"]
    assert options["autoCompleteMessages"] is False


def test_streams_are_read_as_the_topology_says(functions: dict[str, list[dict[str, Any]]]) -> None:
    """Each hub through each of its consumer groups once, in batches, with bodies as bytes."""
    offered = [(name, group) for name, hub in TOPOLOGY["eventHubs"].items() for group in hub["consumerGroups"]]
    read = triggers(functions, "eventHubTrigger").values()
    assert sorted((trigger["eventHubName"], trigger["consumerGroup"]) for trigger in read) == sorted(offered)
    for trigger in read:
        assert (trigger["cardinality"], trigger["dataType"]) == ("MANY", "BINARY")
        assert trigger["connection"] == "EventHubConnection"


def test_no_stream_gives_up_on_a_batch(report: dict[str, Any], functions: dict[str, list[dict[str, Any]]]) -> None:
    """A checkpoint passes a batch or a page that fails without a retry policy, or after its last retry."""
    streams = triggers(functions, "eventHubTrigger") | triggers(functions, "cosmosDBTrigger")
    assert set(report["retries"]) == set(streams)
    for policy in report["retries"].values():
        assert (policy["strategy"], policy["max_retry_count"]) == ("exponential_backoff", -1)
        assert (policy["minimum"], policy["maximum"]) == (1, 60)


def test_the_host_reads_streams_from_their_start_in_batches_that_a_store_can_look_up() -> None:
    """At most as many events as one request finds markers for; each batch is checkpointed; and what was sent before the
    first start is read too."""
    options = json.loads((ROOT / "host.json").read_text())["extensions"]["eventHubs"]
    assert options["maxEventBatchSize"] <= 100
    assert options["batchCheckpointFrequency"] == 1
    assert options["initialOffsetOptions"] == {"type": "fromStart"}


async def test_a_batch_whose_poison_cannot_be_parked_fails() -> None:
    """Through the real worker library, without any setting: the event is rejected, parking is an outage, and the
    invocation fails instead of letting the checkpoint pass."""
    report = await worker("--invoke", "record_movement")
    assert "TransientFailure" in report["failure"]
    assert "AzureWebJobsStorage" in report["failure"]


def test_health_is_open_to_whoever_asks(functions: dict[str, list[dict[str, Any]]]) -> None:
    """The platform's health check brings no key."""
    [trigger] = [binding for binding in functions["health"] if binding["type"] == "httpTrigger"]
    assert (trigger["route"], trigger["authLevel"]) == ("health", "ANONYMOUS")
    assert trigger["methods"] == ["GET"]


def test_whoever_calls_over_http_needs_a_key(functions: dict[str, list[dict[str, Any]]]) -> None:
    """For all but the health check; and what the OpenAPI document describes is there."""
    served = {
        (method, trigger["route"]): trigger["authLevel"]
        for trigger in triggers(functions, "httpTrigger").values()
        for method in trigger.get("methods", ["any"])
    }
    assert {route for route, level in served.items() if level != "FUNCTION"} == {("GET", "health")}
    described = {
        (method.upper(), path.strip("/"))
        for path, item in openapi.document()["paths"].items()
        for method in item
        if method != "parameters"
    }
    assert described <= set(served)


@pytest.mark.parametrize("function", OF_SERVICE_BUS)
async def test_the_worker_injects_the_settlement_client(function: str) -> None:
    """Through the real worker library a keyless message reaches the host's settlement service as a dead letter."""
    async with serving() as service:
        host, port = service.address.split(":")
        report = await worker("--host", host, "--port", port, "--invoke", function)
        assert report["failure"] is None
        [(settlement, reason, _)] = service.settled
        assert (settlement, reason) == ("dead_letter", "NoStableKey")


async def test_health_tells_what_ails_the_app_by_class_alone() -> None:
    """Without settings nothing can be processed: 503, and why, in one word that gives nothing away."""
    report = await worker("--invoke", "health")
    status, body = report["answer"]
    assert status == 503
    assert json.loads(body) == {"status": "unavailable", "reason": "SettingsError"}


@pytest.mark.parametrize(
    ("file", "right", "mistyped", "told"),
    [
        ("shared/retail/steps.py", '"order-steps"', '"order-stps"', "no queue 'order-stps'"),
        ("topology.json", "/claimedUntil/?", "/other/?", "no index path /claimedUntil/?"),
    ],
)
async def test_a_slip_is_found_before_any_message_is_taken(
    tmp_path: Path, file: str, right: str, mistyped: str, told: str
) -> None:
    """The host indexes nothing and listens to nothing: messages wait, those of other queues too."""
    shutil.copytree(ROOT / "shared", tmp_path / "shared")
    shutil.copy(ROOT / "function_app.py", tmp_path)
    shutil.copy(ROOT / "topology.json", tmp_path)
    text = (tmp_path / file).read_text()
    assert right in text
    (tmp_path / file).write_text(text.replace(right, mistyped, 1))
    program = "import asyncio; from local.host.worker import runtime; print(asyncio.run(runtime.index('.')))"
    indexed = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program),
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    out, _ = await indexed.communicate()
    assert out.startswith(b"IndexingFailed("), out.decode()
    assert told in out.decode()
