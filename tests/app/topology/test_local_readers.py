"""The stand-ins read topology.json by themselves, so they must know every setting that an app may write."""

import json
from dataclasses import fields
from datetime import timedelta

import pytest
from pydantic.alias_generators import to_camel

from local.broker import TopologyError
from local.cosmos import Cosmos
from local.event_hubs import topology as event_hubs
from local.service_bus import topology as service_bus
from shared.app.topology import rules
from shared.app.topology.model import Container, EventHub, Queue, Subscription, Table, Topic, Topology

SENDING = {"defaultMessageTimeToLive": "P1D", "duplicateDetectionHistoryTimeWindow": "PT1M"}
RECEIVING = {
    "deadLetteringOnMessageExpiration": False,
    "deadLetterResubmissionAllowance": "P1D",
    "defaultMessageTimeToLive": "P1D",
    "lockDuration": "PT30S",
    "maxDeliveryCount": 20,
    "requiresSession": True,
}
HEADERS = ("label", "contentType", "correlationId", "messageId", "replyTo", "replyToSessionId", "sessionId", "to")
CORRELATION = dict.fromkeys(HEADERS, "a") | {"properties": {"size": "3"}}
SQL_RULE = {"sqlExpression": "region = 'eu'"}
CORRELATION_RULE = {"correlationFilter": CORRELATION}
ACTION_RULE = SQL_RULE | {"action": {"sqlExpression": "SET seen = 1"}}
QUEUE = SENDING | RECEIVING
SUBSCRIPTION = RECEIVING | {"rules": {"sql": SQL_RULE, "correlation": CORRELATION_RULE}}
TOPIC = SENDING | {"subscriptions": {"billing": SUBSCRIPTION}, "readersThatSkipCopies": ["billing"]}
HUB = {
    "partitionCount": 40,
    "messageRetention": "P30D",
    "parkedEventResubmissionAllowance": "P1D",
    "consumerGroups": ["billing"],
    "readersThatSkipCopies": ["*"],
}
CONTAINER = {"partitionKeyPath": "/tenant,/user:number", "indexedPaths": ["/unsent/?"], "defaultTtl": 600}
TABLE = {"partitionKeyPath": "/tenant"}
TOPOLOGY = {
    "queues": {"orders": QUEUE},
    "topics": {"events": TOPIC},
    "eventHubs": {"scans": HUB},
    "database": "shop",
    "containers": {"users": CONTAINER},
    "tables": {"tenants": TABLE},
    "leaseContainer": "checkpoints",
    "serviceBusTier": "Premium",
    "eventHubsTier": "Premium",
    "deployment": {"checkRequirements": True},
}


def written(topology):
    return Topology.from_json(topology).to_json()


@pytest.mark.parametrize(
    ("model", "example"),
    [
        (Topology, TOPOLOGY),
        (Queue, QUEUE),
        (Topic, TOPIC),
        (Subscription, SUBSCRIPTION),
        (rules.Rule, CORRELATION_RULE | ACTION_RULE),
        (rules.CorrelationFilter, CORRELATION),
        (rules.RuleAction, ACTION_RULE["action"]),
        (EventHub, HUB),
        (Container, CONTAINER),
        (Table, TABLE),
    ],
)
def test_the_examples_have_every_setting(model, example):
    settings = {to_camel(field.name) for field in fields(model)}
    assert example.keys() == settings, "Add the setting here, and wherever CONTRIBUTING.md says."


def test_service_bus_reads_every_setting():
    namespace = service_bus.parse_topology(written(TOPOLOGY))

    entrance = service_bus.EntranceSettings(timedelta(days=1), timedelta(minutes=1))
    assert namespace.queues["orders"] == service_bus.QueueSettings(
        "orders", timedelta(seconds=30), 20, dead_letter_on_expiration=False, entrance=entrance, requires_session=True
    )
    assert namespace.topics["events"].entrance == entrance
    assert namespace.topics["events"].subscriptions["billing"].filters.keys() == {"sql", "correlation"}


def test_service_bus_says_that_it_cannot_run_an_action():
    topology = {"topics": {"events": {"subscriptions": {"billing": {"rules": {"marking": ACTION_RULE}}}}}}
    with pytest.raises(TopologyError, match="action cannot be run by the local broker"):
        service_bus.parse_topology(written(topology))


def test_event_hubs_reads_every_setting():
    hubs = event_hubs.parse_topology(written(TOPOLOGY))
    assert hubs == {"scans": event_hubs.HubSettings("scans", 40, ("$Default", "billing"), timedelta(days=30))}


async def test_cosmos_db_reads_every_setting(tmp_path):
    """Unlike the brokers, it ignores an unknown setting, so each one must be found in the container."""
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(written(TOPOLOGY)))
    async with Cosmos.serving(topology=file) as cosmos:
        assert cosmos.store.catalog.container("shop", "checkpoints")
        created = cosmos.store.catalog.container("shop", "users").definition

    assert {
        "partitionKeyPath": created["partitionKey"]["paths"],
        "indexedPaths": [included["path"] for included in created["indexingPolicy"]["includedPaths"]],
        "defaultTtl": created["defaultTtl"],
    } == CONTAINER | {"partitionKeyPath": ["/tenant", "/user"], "indexedPaths": ["/tenant/?", "/user/?", "/unsent/?"]}
