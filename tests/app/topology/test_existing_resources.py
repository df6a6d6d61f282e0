"""Tests that topology.json describes existing queues, topics and containers, and that weaker guarantees are named."""

import json
import logging
from datetime import timedelta

import pytest

from local.cosmos import Cosmos
from shared.app import Connections, DeclarationError, IdempotentApp, Runtime
from shared.app.checks.azure_limits import deployment_problems
from shared.app.checks.guarantees import weaknesses
from shared.app.topology.limits import UNLIMITED_TTL
from shared.app.topology.model import Topology
from shared.app.topology.rules import NO_SUBJECT, NO_SUBJECT_RULE
from shared.idempotency import State
from shared.testing import Harness

NO_DETECTION = {"duplicateDetectionHistoryTimeWindow": None}
UNLIMITED = {"defaultMessageTimeToLive": UNLIMITED_TTL}
BY_SUBJECT = {"correlationFilter": {"label": "Placed"}}


def app_on(topology, *, publishes=(), **options):
    app = IdempotentApp(database="shop", topology=Topology.from_json(topology))
    box = app.container("box", partition_key="/owner")
    if publishes:
        options["publishes"] = [app.queue(name) for name in publishes]

    @app.on_queue("orders", container=box, partition="owner", **options)
    async def place(message: dict, work): ...

    return app


def expiring(seconds):
    return {"containers": {"box": {"partitionKeyPath": "/owner", "defaultTtl": seconds}}}


def found(app):
    return "\n".join(f"{each.subject}: {each.detail}" for each in weaknesses(Runtime(app, {})))


def test_a_description_survives_the_merge_with_the_code():
    rules = {
        "eu": {"sqlExpression": "region = 'eu'", "action": {"sqlExpression": "SET seen = 1"}},
        "west": {"correlationFilter": {"to": "west", "properties": {"size": "3"}}},
    }
    subscription = {"rules": rules, "defaultMessageTimeToLive": "P1D", "deadLetteringOnMessageExpiration": False}
    topic = NO_DETECTION | {"subscriptions": {"eu": subscription}}
    app = app_on({"queues": {"orders": NO_DETECTION | UNLIMITED}, "topics": {"events": topic}} | expiring(60))
    merged = json.loads(json.dumps(app.declarations.topology.to_json()))
    assert merged["queues"]["orders"].items() >= (NO_DETECTION | UNLIMITED).items()
    assert merged["topics"]["events"].items() >= NO_DETECTION.items()
    assert merged["topics"]["events"]["subscriptions"]["eu"].items() >= subscription.items()
    assert merged["containers"]["box"]["defaultTtl"] == 60


@pytest.mark.parametrize("time_to_live", [UNLIMITED_TTL, "P36500D", "P20000D"])
def test_a_time_to_live_that_no_marker_covers_gets_the_default_retention_and_a_finding(time_to_live):
    topology = {"queues": {"orders": {"defaultMessageTimeToLive": time_to_live}}}
    assert "last 28 days, so a copy that is delivered later" in found(app_on(topology))
    assert "last 90 days" in found(app_on(topology, retention=timedelta(days=90)))


def test_the_time_to_live_of_a_subscription_limits_that_of_its_topic():
    subscriptions = {"short": {"defaultMessageTimeToLive": "P30D"}}
    topic = Topology.from_json({"topics": {"t": UNLIMITED | {"subscriptions": subscriptions}}}).topic("t")
    assert topic.retention("short").duration == timedelta(days=30 + 14 + 30)


def test_the_outboxs_copies_are_a_finding_only_where_another_receiver_gets_them():
    topology = {"queues": {"orders": NO_DETECTION, "mail": NO_DETECTION}}
    assert found(app_on({}, publishes=["mail"])) == ""
    assert "outbox" not in found(app_on(topology, publishes=["orders"]))
    assert "queue mail has no duplicate detection: The outbox" in found(app_on(topology, publishes=["mail"]))


def test_a_default_ttl_must_not_expire_the_markers_in_entities():
    window = 28 * 86_400
    assert app_on(expiring(60)).get_functions()
    assert app_on(expiring(window), entity_id="id").get_functions()
    with pytest.raises(DeclarationError, match="Remove entity_id="):
        app_on(expiring(window - 1), entity_id="id").get_functions()


@pytest.mark.parametrize(("topology", "is_found"), [({}, False), (expiring(60), True)])
def test_a_default_ttl_is_a_finding_only_for_a_latest_state(topology, is_found):
    app = IdempotentApp(database="shop", topology=Topology.from_json(topology))

    @app.on_event_hub("h", container=app.container("box", partition_key="/owner"), partition="owner", latest_state=True)
    def keep(message: dict) -> State: ...

    assert ("forgets its version" in found(app)) == is_found
    assert "forgets its version" not in found(app_on(topology))


@pytest.mark.parametrize(("options", "is_found"), [({}, True), ({"identity": "id"}, False)])
def test_a_queue_without_detection_is_a_finding_only_for_a_consumer_that_relies_on_message_ids(options, is_found):
    findings = found(app_on({"queues": {"orders": NO_DETECTION, "unread": NO_DETECTION}}, **options))

    assert ("queue orders has no duplicate detection" in findings) == is_found
    assert "unread" not in findings


def test_the_identity_of_a_hub_does_not_hide_the_finding_for_a_queue_of_the_same_name():
    app = app_on({"queues": {"orders": NO_DETECTION}})

    @app.on_event_hub("orders", container=app.declarations.containers["box"], partition="owner", identity="id")
    async def count(message: dict, work): ...

    assert "queue orders has no duplicate detection" in found(app)


FOR_ALL = {"topology-default": {"sqlExpression": "1=1"}}
PLACED = {"placed": BY_SUBJECT}
UNLABELLED = {NO_SUBJECT_RULE: NO_SUBJECT}


@pytest.mark.parametrize(
    ("listed", "options", "expected"),
    [
        ({}, {}, []),
        (FOR_ALL, {}, [FOR_ALL]),
        (UNLABELLED, {}, []),
        (PLACED | UNLABELLED, {}, [PLACED, UNLABELLED]),
        (FOR_ALL, {"subject": "Placed"}, [PLACED, UNLABELLED]),
        (FOR_ALL, {"subject": "Placed", "sessions": True}, [PLACED]),
        (UNLABELLED, {"subject": "Placed", "sessions": True}, [UNLABELLED, PLACED]),
    ],
)
def test_the_rules_of_an_existing_subscription_let_in_what_its_handler_takes(listed, options, expected):
    subscription = {"rules": listed, "requiresSession": "sessions" in options}
    topology = Topology.from_json({"topics": {"events": {"subscriptions": {"audit": subscription}}}})
    app = IdempotentApp(database="shop", topology=topology)
    box = app.container("box", partition_key="/owner")

    @app.on_subscription("events", "audit", container=box, partition="owner", **options)
    async def audit(message: dict, work): ...

    merged = app.declarations.topology.to_json()["topics"]["events"]["subscriptions"]["audit"]
    assert list(merged.get("rules", {}).values()) == [rule for named in expected for rule in named.values()]


def test_the_worker_does_not_repeat_what_doctor_reports(caplog):
    topology = {"queues": {"orders": NO_DETECTION | UNLIMITED}, "eventHubs": {"h": {"partitionCount": 34}}}
    with caplog.at_level(logging.WARNING):
        assert app_on(topology, name="backlog").get_functions()
    assert [each.getMessage() for each in caplog.records if each.name.startswith("idempotency")] == []


@pytest.mark.parametrize(
    ("rules", "subjects"),
    [
        ({"named": BY_SUBJECT}, ["Placed"]),
        ({}, []),
        ({"a": BY_SUBJECT, "b": {"sqlExpression": "x = 1"}}, []),
        ({"a": {"correlationFilter": {"label": "Placed", "to": "west"}}}, []),
    ],
)
def test_subjects_are_listed_only_if_the_rules_select_nothing_else(rules, subjects):
    topology = Topology.from_json({"topics": {"t": {"subscriptions": {"s": {"rules": rules}}}}})
    assert topology.topic("t").subscriptions["s"].subjects == subjects


def test_a_declared_subject_agrees_with_an_existing_rule_of_any_name():
    topology = Topology.from_json({"topics": {"t": {"subscriptions": {"s": {"rules": {"placed": BY_SUBJECT}}}}}})

    def declare(subject):
        app = IdempotentApp(database="shop", topology=topology)

        @app.on_subscription("t", "s", subject=subject, container=app.container("c", partition_key="/k"), partition="k")
        async def read(message: dict, work): ...

        app.get_functions()  # the rules are judged once every handler is declared
        return app.declarations.topology.topic("t").subscriptions["s"].rules

    assert declare("Placed").keys() == {"placed"}
    with pytest.raises(DeclarationError, match="so that they agree"):
        declare("Other")


async def test_the_app_opens_a_local_container_that_has_the_described_default_ttl(tmp_path):
    app, file = app_on(expiring(60)), tmp_path / "topology.json"
    file.write_text(json.dumps(app.declarations.topology.to_json()))
    async with Cosmos.serving(topology=file) as cosmos:
        runtime = Runtime(app, {"CosmosConnection": cosmos.connection_string})
        try:
            assert await runtime.stores["box"].read("a", "b") is None
            assert (await (await runtime.clients.container("box")).read())["defaultTtl"] == 60
        finally:
            await runtime.close()


async def test_the_harness_delivers_every_message_to_a_subscription_with_a_sql_filter():
    subscriptions = {"s": {"rules": {"eu": {"sqlExpression": "region = 'eu'"}}}}
    app = IdempotentApp(
        database="shop", topology=Topology.from_json({"topics": {"t": {"subscriptions": subscriptions}}})
    )

    @app.on_subscription("t", "s", container=app.container("box", partition_key="/owner"), partition="owner")
    async def read(message: dict, work):
        work.upsert({"id": "seen"})

    harness = Harness(app)
    await harness.send("t", {"owner": "a"})
    assert await harness.get("box", "a", "seen")


def problems(topology, **options):
    return deployment_problems(IdempotentApp(topology=Topology.from_json(topology), **options).declarations)


def named(count, entry):
    return {f"n{number}": entry for number in range(count)}


HUBS_WITH = {
    "event hubs": lambda count: named(count, {"messageRetention": "P1D"}),
    "partitions": lambda count: {"h": {"messageRetention": "P1D", "partitionCount": count}},
    "groups": lambda count: {"h": {"messageRetention": "P1D", "consumerGroups": [*named(count - 1, {})]}},
    "days": lambda count: {"h": {"messageRetention": f"P{count}D"}},
}


@pytest.mark.parametrize(
    ("tier", "what", "most"),
    [
        *((None, what, most) for what, most in zip(HUBS_WITH, (10, 32, 20, 7), strict=True)),
        *(("Basic", what, most) for what, most in zip(HUBS_WITH, (10, 32, 1, 1), strict=True)),
        ("Premium", "partitions", 100),
        ("Premium", "groups", 100),
    ],
)
def test_event_hubs_are_limited_by_their_tier(tier, what, most):
    assert problems({"eventHubsTier": tier, "eventHubs": HUBS_WITH[what](most)}) == []
    [problem] = problems({"eventHubsTier": tier, "eventHubs": HUBS_WITH[what](most + 1)})
    assert f"Event Hubs {tier or 'Standard'} allows {most} {what}" in problem


def test_premium_keeps_events_for_90_days_and_the_markers_follow():
    topology = {"eventHubsTier": "Premium", "eventHubs": HUBS_WITH["days"](90)}
    assert problems(topology) == []
    assert Topology.from_json(topology).event_hub("h").retention().duration.days == 90 + 14 + 90


@pytest.mark.parametrize(
    ("topology", "rule"),
    [
        ({"topics": {"t": {}}}, "has no topics"),
        ({"queues": {"q": {}}}, "has no duplicate detection"),
        ({"queues": {"q": NO_DETECTION | {"requiresSession": True}}}, "has no sessions"),
        ({"queues": {"q": NO_DETECTION | UNLIMITED}}, "at most 14 days"),
    ],
)
def test_service_bus_basic_lacks_features(topology, rule):
    assert problems(topology) == problems({"serviceBusTier": "Basic", "queues": {"q": NO_DETECTION}}) == []
    [problem] = problems(topology | {"serviceBusTier": "Basic"})
    assert rule in problem


def test_a_topic_has_at_most_2000_subscriptions():
    [problem] = problems({"topics": {"t": {"subscriptions": named(2001, {})}}})
    assert "2000 subscriptions" in problem


def test_containers_must_differ_in_more_than_case_also_from_a_lease_container_that_is_created():
    key = {"partitionKeyPath": "/owner"}
    assert "['Box', 'box'] differ only in case" in problems({"containers": {"box": key, "Box": key}})[0]
    topology = {"containers": {"Leases": key}}
    assert deployment_problems(app_on(topology).declarations) == []
    assert "['Leases', 'leases']" in deployment_problems(app_on(topology, publishes=["mail"]).declarations)[0]


def test_brokers_that_are_both_used_need_their_own_connection_names():
    connections = Connections(service_bus="Bus", event_hubs="BUS")
    assert problems({"queues": {"q": {}}}, connections=connections) == []
    [problem] = problems({"queues": {"q": {}}, "eventHubs": {"h": {}}}, connections=connections)
    assert "share the connection name" in problem
