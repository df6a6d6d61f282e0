"""Checks that topology.json, the Bicep templates and the triggers agree, and stay within Azure's limits."""

import json
from datetime import timedelta
from functools import cache

import pytest
from pydantic import TypeAdapter

import function_app
from shared.app.topology.model import Topology
from shared.transports import service_bus
from tests.infra.tree import ROOT, at, files, text, topology

FILES = files()
TOPOLOGY = Topology.read(ROOT / "topology.json")
HOST = json.loads((ROOT / "host.json").read_text())["extensions"]
DURATION = TypeAdapter(timedelta)

# Standard and Premium tier limits, from Azure's pages "Service Bus quotas", "Duplicate detection" and
# "Message expiration".
SHORTEST_DETECTION, LONGEST_DETECTION = timedelta(seconds=20), timedelta(days=7)
SHORTEST_LOCK, LONGEST_LOCK = timedelta(seconds=5), timedelta(minutes=5)
MOST_DELIVERIES = 2000
# Standard tier limits, from Azure's page "Event Hubs quotas and limits".
MOST_PARTITIONS, LONGEST_EVENT_RETENTION, MOST_CONSUMER_GROUPS = 32, timedelta(days=7), 20
SUBSCRIPTIONS = [(topic, name) for topic, limits in topology()["topics"].items() for name in limits["subscriptions"]]
LIBRARY_ONLY_SETTINGS = {"deadLetterResubmissionAllowance"}


@cache
def functions():
    return function_app.app.get_functions()


def triggers(kind):
    return [found for one in functions() if (found := one.get_trigger().get_dict_repr())["type"] == kind]


def queue_triggers():
    return [trigger for trigger in triggers("serviceBusTrigger") if "queueName" in trigger]


def retries():
    """Map each Event Hubs and change feed function to its retry policy, which is empty if it has none."""
    return {
        one.get_function_name(): one.get_settings_dict("retry_policy") or {}
        for one in functions()
        if one.get_trigger().type in {"eventHubTrigger", "cosmosDBTrigger"}
    }


def container(symbol):
    """Return the Cosmos DB container resource with this symbolic name in the Bicep template."""
    made = FILES["cosmos"].made("Microsoft.DocumentDB/databaseAccounts/sqlDatabases/containers")
    return next(one for one in made if one.symbol == symbol)


def queue_properties():
    return FILES["service-bus"].the("Microsoft.ServiceBus/namespaces/queues").body["properties"]


@pytest.mark.parametrize("queue", topology()["queues"])
def test_queue_settings_are_deployed_from_the_topology(queue):
    """`LIBRARY_ONLY_SETTINGS` are not deployed, because they configure this library and not Service Bus."""
    deployed = {key for key, value in queue_properties().items() if text(value) == f"entry.value.{key}"}
    assert deployed == set(topology()["queues"][queue]) - LIBRARY_ONLY_SETTINGS - {"requiresSession"}


def test_queue_sessions_are_deployed_from_the_topology_and_default_to_off():
    assert text(queue_properties()["requiresSession"]) == "entry.value.?requiresSession ?? false"


def test_trigger_enables_sessions_if_its_queue_requires_them():
    """A trigger receives no messages if its `isSessionsEnabled` differs from its queue's `requiresSession`.

    host.json must also allow only one call at a time per session, so that its messages are processed in order.
    """
    with_sessions = {trigger["queueName"]: trigger.get("isSessionsEnabled", False) for trigger in queue_triggers()}
    assert with_sessions == {name: TOPOLOGY.queue(name).requires_session for name in topology()["queues"]}
    assert HOST["serviceBus"]["maxConcurrentCallsPerSession"] == 1


@pytest.mark.parametrize("queue", topology()["queues"])
def test_queue_settings_are_within_service_bus_limits(queue):
    limits = TOPOLOGY.queue(queue)
    assert SHORTEST_DETECTION <= limits.duplicate_detection_history_time_window <= LONGEST_DETECTION
    assert SHORTEST_LOCK <= limits.lock_duration <= LONGEST_LOCK
    assert 1 <= limits.max_delivery_count <= MOST_DELIVERIES
    assert limits.default_message_time_to_live > limits.lock_duration * limits.max_delivery_count


def test_namespace_tier_supports_duplicate_detection():
    sku = FILES["service-bus"].the("Microsoft.ServiceBus/namespaces").body["sku"]
    assert "Basic" not in text(sku["name"])
    assert text(sku["name"]) == text(sku["tier"])


@pytest.mark.parametrize("hub", topology()["eventHubs"])
def test_hub_settings_are_within_event_hubs_limits(hub):
    """The event hub's retention must be a whole number of days, because the Bicep template can parse only days."""
    limits = TOPOLOGY.event_hub(hub)
    assert topology()["eventHubs"][hub]["messageRetention"] == f"P{limits.message_retention.days}D"
    assert timedelta(days=1) <= limits.message_retention <= LONGEST_EVENT_RETENTION
    assert 1 <= limits.partition_count <= MOST_PARTITIONS
    assert len(limits.consumer_groups) <= MOST_CONSUMER_GROUPS


def test_hubs_are_deployed_from_the_topology():
    """The tier is Standard, because Basic keeps events for only one day."""
    (hub,) = FILES["event-hubs"].modules
    assert {key: text(value) for key, value in hub.body["params"].items()} == {
        "namespaceName": "streams.name",
        "name": "entry.key",
        "partitionCount": "entry.value.partitionCount",
        "messageRetention": "entry.value.messageRetention",
        "consumerGroups": "entry.value.consumerGroups",
    }
    made = FILES["event-hub"].the("Microsoft.EventHub/namespaces/eventhubs").body["properties"]
    assert text(made["partitionCount"]) == "partitionCount"
    assert "messageRetention" in text(made["messageRetentionInDays"])


def test_lease_container_meets_the_change_feed_triggers_requirements():
    """The trigger needs the partition key `/id`, and TTL for the lock that it holds while creating the first leases.

    The Bicep template must create the lease container, because the app's identity may not create containers.
    """
    leases = container("leases").body
    assert text(leases["name"]) == text(at(leases, "properties.resource.id")) == "leaseContainer"
    assert at(leases, "properties.resource.partitionKey.paths") == ["/id"]
    assert at(leases, "properties.resource.defaultTtl") == -1
    for trigger in triggers("cosmosDBTrigger"):
        assert (trigger["leaseContainerName"], trigger["databaseName"]) == (
            topology()["leaseContainer"],
            topology()["database"],
        )
        assert trigger["createLeaseContainerIfNotExists"] is False


def test_every_container_with_an_outbox_has_an_always_ready_relay():
    """A relay is a change feed function that sends one container's outbox messages. Each has its own lease prefix.

    The hosting plan keeps an always-ready instance for each function in `deployment.relays` of topology.json.
    """
    indexed = {name for name, one in topology()["containers"].items() if "/unsent/?" in one["indexedPaths"]}
    relays = {
        one.get_function_name(): one.get_trigger().get_dict_repr()
        for one in functions()
        if one.get_trigger().type == "cosmosDBTrigger"
    }
    assert {name: trigger["containerName"] for name, trigger in relays.items()} == {
        f"relay_{name}_outbox": name for name in indexed
    }
    assert len({trigger["leaseContainerPrefix"] for trigger in relays.values()}) == len(relays)
    assert sorted(relays) == topology()["deployment"]["relays"]


def test_cosmos_account_has_one_write_region():
    """With two write regions, each could commit a copy of the same message, and the duplicate would go undetected."""
    account = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts").body["properties"]
    assert account["enableMultipleWriteLocations"] is False
    assert len(account["locations"]) == 1
    assert at(account, "consistencyPolicy.defaultConsistencyLevel") == "Strong"


def test_max_throughput_selects_either_serverless_or_autoscale():
    account = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts").body["properties"]
    database = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts/sqlDatabases").body["properties"]
    assert text(account["capabilities"]) == "maxThroughput == 0 ? [{ name: 'EnableServerless' }] : []"
    assert text(database["options"]).startswith("maxThroughput == 0 ? {} : ")


def test_every_queue_has_one_trigger_and_every_trigger_a_queue():
    """A queue that nobody reads fills up; a trigger without its queue stops the app from starting."""
    read = [trigger["queueName"] for trigger in queue_triggers()]
    assert sorted(read) == sorted(topology()["queues"])


def test_every_subscription_has_one_trigger_and_every_trigger_a_subscription():
    read = [one for one in triggers("serviceBusTrigger") if "topicName" in one]
    assert sorted((one["topicName"], one["subscriptionName"]) for one in read) == sorted(SUBSCRIPTIONS)


def test_every_consumer_group_has_one_trigger_and_every_trigger_a_group():
    """Two triggers on one consumer group would compete for its partitions."""
    read = [(trigger["eventHubName"], trigger["consumerGroup"]) for trigger in triggers("eventHubTrigger")]
    offered = [(name, group) for name, hub in topology()["eventHubs"].items() for group in hub["consumerGroups"]]
    assert sorted(read) == sorted(offered)


def test_auto_complete_is_off_on_every_trigger():
    for trigger in triggers("serviceBusTrigger"):
        assert trigger["autoCompleteMessages"] is False


def test_lock_renewal_outlasts_the_retry_budget():
    """The host must keep renewing a message's lock for as long as the library retries the message.

    The library's `LOCK_RENEWAL` must therefore equal `maxAutoLockRenewalDuration` in host.json. Prefetch must be off,
    because locks expire while messages are buffered.
    """
    renewal = DURATION.validate_python(HOST["serviceBus"]["maxAutoLockRenewalDuration"])
    assert renewal.total_seconds() == service_bus.LOCK_RENEWAL
    assert service_bus.RETRY_BUDGET < service_bus.LOCK_RENEWAL
    assert HOST["serviceBus"]["prefetchCount"] == 0


def test_every_batch_is_checkpointed_and_retried_without_limit():
    """With a retry limit, the checkpoint would move past events that were not processed."""
    assert HOST["eventHubs"]["batchCheckpointFrequency"] == 1
    for policy in retries().values():
        assert policy["max_retry_count"] == "-1"
