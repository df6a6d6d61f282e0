"""Tests the refusal of two functions that share a position in an event hub or a change feed."""

import pytest

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.testing import Harness

HUB = {"connection": "Hubs", "event_hub_name": "doors"}
FEED = {"connection": "Cosmos", "database_name": "shop", "container_name": "orders"}
OLD_FEED = {"connection_string_setting": "Cosmos", "database_name": "shop", "collection_name": "orders"}


def add_plain(app, name, trigger, **binding):
    app.function_name(name)(getattr(app, trigger)(arg_name="items", **binding)(lambda items: None))


def reading(trigger, first, second):
    app = IdempotentApp()
    add_plain(app, "first", trigger, **first)
    add_plain(app, "second", trigger, **second)
    return app


@pytest.mark.parametrize(
    ("trigger", "first", "change", "remedy"),
    [
        ("event_hub_message_trigger", HUB, {}, "consumer_group"),
        ("event_hub_message_trigger", HUB, {"consumer_group": "$default", "event_hub_name": "Doors"}, "consumer_group"),
        ("cosmos_db_trigger", FEED, {}, "lease_container_prefix"),
        ("cosmos_db_trigger", FEED, {"lease_container_name": "leases"}, "lease_container_prefix"),
        ("cosmos_db_trigger", FEED, {"lease_connection": "Cosmos"}, "lease_container_prefix"),
        ("cosmos_db_trigger_v3", OLD_FEED, {}, "lease_container_prefix"),
    ],
)
def test_two_functions_with_one_position_are_refused(trigger, first, change, remedy):
    with pytest.raises(DeclarationError, match=f"second: .* as first, .* its own {remedy}="):
        Harness(reading(trigger, first, first | change))


@pytest.mark.parametrize(
    ("trigger", "first", "change"),
    [
        ("event_hub_message_trigger", HUB, {"consumer_group": "audit"}),
        ("event_hub_message_trigger", HUB, {"connection": "OtherHubs"}),
        ("event_hub_message_trigger", HUB, {"event_hub_name": "windows"}),
        ("cosmos_db_trigger", FEED, {"lease_container_prefix": "audit"}),
        ("cosmos_db_trigger", FEED, {"lease_container_name": "audit"}),
        ("cosmos_db_trigger", FEED, {"container_name": "Orders"}),
        ("cosmos_db_trigger_v3", OLD_FEED, {"lease_collection_prefix": "audit"}),
        ("cosmos_db_trigger_v3", OLD_FEED, {"collection_name": "invoices"}),
        ("event_hub_message_trigger", HUB | {"event_hub_name": ""}, {}),
        ("service_bus_queue_trigger", {"connection": "Bus", "queue_name": "jobs"}, {}),
    ],
)
def test_separate_readers_are_accepted(trigger, first, change):
    app = reading(trigger, first, first | change)

    Harness(app)

    assert len(app.get_functions()) == 2


@pytest.mark.parametrize(("output", "target"), [("event_hub_output", HUB), ("cosmos_db_output", FEED)])
def test_two_functions_may_write_to_one_place(output, target):
    app = IdempotentApp()
    for name in ("first", "second"):
        write = getattr(app, output)(arg_name="$return", **target)(lambda items: None)
        app.function_name(name)(app.queue_trigger("items", name, "Storage")(write))

    Harness(app)

    assert len(app.get_functions()) == 2


def test_a_plain_function_cannot_share_a_consumers_group():
    app = IdempotentApp(database="shop")

    @app.on_event_hub("doors", container=app.container("doors", partition_key="/door"), partition="door")
    async def count(message: dict, work): ...

    connection = app.declarations.connections.event_hubs
    add_plain(app, "archive", "event_hub_message_trigger", **HUB | {"connection": connection})

    with pytest.raises(DeclarationError, match="count: It reads the same event hub and consumer group as archive"):
        app.get_functions()


def test_a_setting_that_disables_one_function_does_not_decide_whether_a_test_passes(monkeypatch):
    monkeypatch.setenv("AzureWebJobs.second.Disabled", "true")
    with pytest.raises(DeclarationError, match="second: It reads"):
        Harness(reading("event_hub_message_trigger", HUB, HUB))


@pytest.mark.parametrize(("is_disabled", "errors"), [("false", 1), ("true", 0)])
def test_names_that_only_a_setting_makes_equal_are_logged(is_disabled, errors, monkeypatch, caplog):
    warn_once.cache_clear()
    monkeypatch.setenv("Hub", "doors")
    monkeypatch.setenv("AzureWebJobs_second_Disabled", is_disabled)

    assert reading("event_hub_message_trigger", HUB, HUB | {"event_hub_name": "%Hub%"}).get_functions()
    assert caplog.text.count("second: It reads the same event hub") == errors
