"""The entities and connections that `dev` provides for functions that use the SDK's own decorators."""

import pytest

from local.dev import Plan
from local.dev.connections import before_import, with_replacements
from local.dev.entities import entities_of, extended
from local.event_hubs.topology import parse_topology as parse_hubs
from local.host.app_settings import AppSettings
from local.service_bus.topology import parse_topology
from local.stack.isolation import isolated
from shared.app.settings.connections import CosmosSettings, EventHubsSettings, ServiceBusSettings

RUNNING = {"storage": "azurite"}


def entities(*bindings, **settings):
    functions = {f"f{number}": [binding] for number, binding in enumerate(bindings)}
    return entities_of(Plan({}, {}, (), (), functions=functions), AppSettings(settings))


def test_missing_entities_are_added_and_declared_ones_keep_their_settings():
    declared = {"queues": {"Orders": {"maxDeliveryCount": 3}}, "topics": {"events": {"subscriptions": {"ours": {}}}}}
    found = entities(
        {"type": "serviceBus", "queueName": "lines"},
        {"type": "serviceBus", "queueName": "news"},
        {"type": "serviceBus", "topicName": "news"},
        {"type": "serviceBusTrigger", "queueName": "lines", "isSessionsEnabled": True},
        {"type": "serviceBusTrigger", "queueName": "orders"},
        {"type": "serviceBusTrigger", "topicName": "events", "subscriptionName": "%Name%"},
        {"type": "eventHubTrigger", "eventHubName": "readings", "consumerGroup": "%Name%"},
        {"type": "eventHub", "eventHubName": "readings"},
        Name="theirs",
    )
    topology = extended(declared, found)
    bus = parse_topology(topology)
    assert {name: (each.max_delivery_count, each.requires_session) for name, each in bus.queues.items()} == {
        "Orders": (3, False),
        "lines": (10, True),
    }
    assert bus.queues["lines"].entrance.detection_window is None
    assert {name: list(each.subscriptions) for name, each in bus.topics.items()} == {
        "events": ["ours", "theirs"],
        "news": [],
    }
    assert parse_hubs(topology)["readings"].consumer_groups == ("$Default", "theirs")
    assert list(declared["queues"]) == ["Orders"]


@pytest.mark.parametrize("name", ["%Unset%", "for-{id}", "under_score", ""])
def test_a_queue_without_a_usable_name_is_not_created(name):
    assert entities({"type": "queue", "queueName": name}) == []


def test_a_dead_letter_trigger_gets_the_entity_that_it_belongs_to():
    found = entities(
        {"type": "serviceBusTrigger", "queueName": "orders/$DeadLetterQueue"},
        {"type": "serviceBusTrigger", "topicName": "events", "subscriptionName": "audit/$deadletterqueue"},
    )
    bus = parse_topology(extended({}, found))
    assert (list(bus.queues), list(bus.topics["events"].subscriptions)) == (["orders"], ["audit"])
    assert not any(each.is_trigger for each in found)


def test_the_first_import_has_valid_local_values_for_the_usual_connections():
    own = {"CosmosConnection": "AccountEndpoint=https://prod.invalid/;AccountKey=a2V5", "ServiceBusConnection": ""}
    settings = isolated(own, before_import(own, RUNNING))
    assert settings["AzureWebJobsStorage"] == "azurite"
    for kind in (CosmosSettings, ServiceBusSettings, EventHubsSettings):
        assert kind.read(settings).connection_string
    assert "prod.invalid" not in str(settings)


def test_the_apps_own_connection_strings_get_local_values():
    namespace = "Endpoint=sb://prod.invalid/;SharedAccessKeyName=a;SharedAccessKey=a2V5"
    own = {
        "Archive": "BlobEndpoint=https://prod.invalid;SharedAccessSignature=sig=a",
        "Emulated": "UseDevelopmentStorage=true",
        "AzureWebJobsDevices": namespace,
        "Unbound": namespace,
        "Insights": "InstrumentationKey=a;IngestionEndpoint=https://prod.invalid",
        "Colour": "green",
    }
    settings = isolated(own, with_replacements(own, RUNNING | {"event_hubs": "hubs"}, {"Devices": "hubs"}))
    assert "sb://localhost:" in settings.pop("Unbound")
    assert settings == {
        "Archive": "azurite",
        "Emulated": "azurite",
        "AzureWebJobsDevices": "hubs",
        "Devices": "hubs",
        "Colour": "green",
    }
