"""Queues, topics, hubs and containers: what the file says, what the services allow, what the triggers name."""

import json
from datetime import timedelta
from functools import cache

import pytest
from pydantic import TypeAdapter

import function_app
from shared.topology import Topology
from shared.transports import service_bus
from tests.unit.infra.tree import ROOT, at, files, text, topology

FILES = files()
TOPOLOGY = Topology.read(ROOT / "topology.json")
HOST = json.loads((ROOT / "host.json").read_text())["extensions"]
CLOCK = TypeAdapter(timedelta)

# "Service Bus quotas", "Duplicate detection", "Message expiration"; Standard and Premium.
SHORTEST_DETECTION, LONGEST_DETECTION = timedelta(seconds=20), timedelta(days=7)
SHORTEST_LOCK, LONGEST_LOCK = timedelta(seconds=5), timedelta(minutes=5)
MOST_DELIVERIES = 2000
# "Event Hubs quotas and limits", Standard.
MOST_PARTITIONS, LONGEST_EVENT_RETENTION, MOST_CONSUMER_GROUPS = 32, timedelta(days=7), 20
SUBSCRIPTIONS = [(topic, name) for topic, limits in topology()["topics"].items() for name in limits["subscriptions"]]
OURS = {"deadLetterResubmissionAllowance"}


@cache
def functions():
    """The app's functions, as Microsoft's programming model has them."""
    return function_app.app.get_functions()


def triggers(kind):
    return [found for one in functions() if (found := one.get_trigger().get_dict_repr())["type"] == kind]


def of_queues():
    return [trigger for trigger in triggers("serviceBusTrigger") if "queueName" in trigger]


def retries():
    """The retry policy of each function that reads a stream or a feed, by its name; empty where it has none."""
    return {
        one.get_function_name(): one.get_settings_dict("retry_policy") or {}
        for one in functions()
        if one.get_trigger().type in {"eventHubTrigger", "cosmosDBTrigger"}
    }


def container(symbol):
    """Of the two declarations in the database."""
    made = FILES["cosmos"].made("Microsoft.DocumentDB/databaseAccounts/sqlDatabases/containers")
    return next(one for one in made if one.symbol == symbol)


def queue_properties():
    return FILES["service-bus"].the("Microsoft.ServiceBus/namespaces/queues").body["properties"]


def test_queues_detect_duplicates_and_keep_what_expires():
    """The loop over the file's queues turns both on for each of them."""
    queue = FILES["service-bus"].the("Microsoft.ServiceBus/namespaces/queues")
    assert queue.over == "queues"
    assert at(queue.body, "properties.requiresDuplicateDetection") is True
    assert at(queue.body, "properties.deadLetteringOnMessageExpiration") is True


@pytest.mark.parametrize("queue", topology()["queues"])
def test_every_limit_of_a_queue_is_the_brokers_or_ours(queue):
    """A limit of the file that the broker has is deployed from the file; the one that is ours is not deployed."""
    deployed = {key for key, value in queue_properties().items() if text(value) == f"entry.value.{key}"}
    assert deployed == set(topology()["queues"][queue]) - OURS - {"requiresSession"}


def test_a_queue_has_sessions_where_the_file_says_so():
    """The one member that a queue may leave out."""
    assert text(queue_properties()["requiresSession"]) == "entry.value.?requiresSession ?? false"


def test_a_trigger_takes_sessions_where_its_queue_has_them():
    """Otherwise it is refused, and nothing is taken. One call a session: more would be no order."""
    with_sessions = {trigger["queueName"]: trigger.get("isSessionsEnabled", False) for trigger in of_queues()}
    assert with_sessions == {name: TOPOLOGY.queue(name).requires_session for name in topology()["queues"]}
    assert HOST["serviceBus"]["maxConcurrentCallsPerSession"] == 1


@pytest.mark.parametrize("queue", topology()["queues"])
def test_limits_of_queues_are_within_the_services(queue):
    """Detection from 20 seconds to 7 days, locks up to 5 minutes."""
    limits = TOPOLOGY.queue(queue)
    assert SHORTEST_DETECTION <= limits.duplicate_detection_history_time_window <= LONGEST_DETECTION
    assert SHORTEST_LOCK <= limits.lock_duration <= LONGEST_LOCK
    assert 1 <= limits.max_delivery_count <= MOST_DELIVERIES
    assert limits.default_message_time_to_live > limits.lock_duration * limits.max_delivery_count


def test_the_namespace_has_duplicate_detection():
    """Basic has none."""
    sku = FILES["service-bus"].the("Microsoft.ServiceBus/namespaces").body["sku"]
    assert "Basic" not in text(sku["name"])
    assert text(sku["name"]) == text(sku["tier"])


@pytest.mark.parametrize("hub", topology()["eventHubs"])
def test_limits_of_hubs_are_within_the_services(hub):
    """Whole days, since the template reads nothing else."""
    limits = TOPOLOGY.event_hub(hub)
    assert topology()["eventHubs"][hub]["messageRetention"] == f"P{limits.message_retention.days}D"
    assert timedelta(days=1) <= limits.message_retention <= LONGEST_EVENT_RETENTION
    assert 1 <= limits.partition_count <= MOST_PARTITIONS
    assert len(limits.consumer_groups) <= MOST_CONSUMER_GROUPS


def test_hubs_are_deployed_from_the_file():
    """Partitions, retention and consumer groups; Standard, since Basic keeps events for one day."""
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
    assert at(FILES["event-hubs"].the("Microsoft.EventHub/namespaces").body, "sku.name") == "Standard"


def test_containers_let_markers_expire_and_documents_stay():
    """`defaultTtl` -1: without it, items' own times to live mean nothing."""
    of_documents = container("container")
    assert of_documents.over == "containers"
    assert at(of_documents.body, "properties.resource.defaultTtl") == -1


def test_leases_have_a_container_as_the_trigger_wants_it():
    """Partition key `/id`, and a time to live for the lock under which the first leases are made; nobody else makes it:
    the app's identity may not."""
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


def test_every_container_with_unsent_messages_has_a_relay_that_is_always_there():
    """One function each, with leases of its own; the plan keeps an instance of it, by its name."""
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


def test_one_region_takes_writes():
    """Two regions could both accept the first copy of a message."""
    account = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts").body["properties"]
    assert account["enableMultipleWriteLocations"] is False
    assert len(account["locations"]) == 1
    assert at(account, "consistencyPolicy.defaultConsistencyLevel") == "Strong"


def test_serverless_and_autoscale_exclude_each_other():
    """One number decides both."""
    account = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts").body["properties"]
    database = FILES["cosmos"].the("Microsoft.DocumentDB/databaseAccounts/sqlDatabases").body["properties"]
    assert text(account["capabilities"]) == "maxThroughput == 0 ? [{ name: 'EnableServerless' }] : []"
    assert text(database["options"]).startswith("maxThroughput == 0 ? {} : ")


def test_every_queue_has_one_trigger_and_every_trigger_a_queue():
    """A queue that nobody reads fills up; a trigger without its queue stops the app from starting."""
    read = [trigger["queueName"] for trigger in of_queues()]
    assert sorted(read) == sorted(topology()["queues"])


def test_every_subscription_has_one_trigger_and_every_trigger_a_subscription():
    """As of a queue."""
    read = [one for one in triggers("serviceBusTrigger") if "topicName" in one]
    assert sorted((one["topicName"], one["subscriptionName"]) for one in read) == sorted(SUBSCRIPTIONS)


def test_every_consumer_group_has_one_trigger_and_every_trigger_a_group():
    """Two triggers on one group would take partitions from each other."""
    read = [(trigger["eventHubName"], trigger["consumerGroup"]) for trigger in triggers("eventHubTrigger")]
    offered = [(name, group) for name, hub in topology()["eventHubs"].items() for group in hub["consumerGroups"]]
    assert sorted(read) == sorted(offered)


def test_the_host_leaves_settling_to_us():
    """In host.json for all, and on each trigger."""
    assert HOST["serviceBus"]["autoCompleteMessages"] is False
    for trigger in triggers("serviceBusTrigger"):
        assert trigger["autoCompleteMessages"] is False


def test_locks_are_renewed_for_as_long_as_a_message_is_held():
    """The transport computes with the number of host.json; prefetched messages would age while they wait."""
    renewal = CLOCK.validate_python(HOST["serviceBus"]["maxAutoLockRenewalDuration"])
    assert renewal.total_seconds() == service_bus.LOCK_RENEWAL
    assert service_bus.PATIENCE < service_bus.LOCK_RENEWAL
    assert HOST["serviceBus"]["prefetchCount"] == 0


def test_a_batch_of_events_is_checkpointed_and_never_given_up():
    """Otherwise the checkpoint passes events that were not processed."""
    assert HOST["eventHubs"]["batchCheckpointFrequency"] == 1
    for policy in retries().values():
        assert policy["max_retry_count"] == "-1"
