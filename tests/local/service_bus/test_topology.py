"""Which queues the broker creates, and which it refuses to pretend to have."""

import json
import re
from datetime import timedelta
from pathlib import Path

import pytest

from local.broker import TopologyError, parse_duration, read_document
from local.service_bus.filters import CorrelationFilter, SqlFilter, SystemProperty, TrueFilter
from local.service_bus.topology import EntranceSettings, parse_topology


def test_durations() -> None:
    """Durations are ISO 8601, up to days."""
    assert parse_duration("P1DT2H3M4.5S") == timedelta(days=1, hours=2, minutes=3, seconds=4.5)
    assert parse_duration("PT1M") == timedelta(minutes=1)
    for nonsense in ("", "P", "PT", "1M", "P1Y"):
        with pytest.raises(TopologyError):
            parse_duration(nonsense)


def test_read_topology(tmp_path: Path) -> None:
    """A topology file gives the settings of its queues; expired messages are dead-lettered by default."""
    file = tmp_path / "topology.json"
    queue = {"lockDuration": "PT30S", "maxDeliveryCount": 5, "duplicateDetectionHistoryTimeWindow": "PT20S"}
    dropping = {"deadLetteringOnMessageExpiration": False, "defaultMessageTimeToLive": "P7D"}
    file.write_text(json.dumps({"queues": {"a": queue, "b": dropping}, "database": "retail"}))
    a, b = parse_topology(read_document(file)).queues.values()
    assert (a.name, a.lock_duration, a.max_delivery_count) == ("a", timedelta(seconds=30), 5)
    assert a.entrance == EntranceSettings(detection_window=timedelta(seconds=20))
    assert a.dead_letter_on_expiration
    assert b.entrance == EntranceSettings(default_time_to_live=timedelta(days=7))
    assert not b.dead_letter_on_expiration


def test_topics() -> None:
    """A subscription has its own settings and rules; without any rule it wants every message."""
    rules = {
        "$Default": {"sqlExpression": "color = 'red'"},
        "north": {"correlationFilter": {"label": "a", "replyToSessionId": "b", "properties": {"size": 3}}},
    }
    beside = {"red": rules["$Default"]}
    subscriptions = {
        "picky": {"requiresSession": True, "maxDeliveryCount": 2, "rules": rules},
        "all": {},
        "beside": {"rules": beside},
    }
    topic = {"enablePartitioning": True, "defaultMessageTimeToLive": "P1D", "subscriptions": subscriptions}
    settings = parse_topology({"topics": {"news": topic}}).topics["news"]
    assert settings.entrance == EntranceSettings(timedelta(days=1), partitioned=True)
    picky, everything = settings.subscriptions["picky"], settings.subscriptions["all"]
    assert picky.queue.name == "news/Subscriptions/picky"
    assert (picky.queue.requires_session, picky.queue.max_delivery_count) == (True, 2)
    system = {SystemProperty.LABEL: "a", SystemProperty.REPLY_TO_SESSION_ID: "b"}
    assert picky.filters == {"$Default": SqlFilter("color = 'red'"), "north": CorrelationFilter(system, {"size": 3})}
    assert everything.filters == {"$Default": TrueFilter()}
    assert settings.subscriptions["beside"].filters == {"red": SqlFilter("color = 'red'")}


def queue(**members: object) -> dict[str, object]:
    return {"queues": {"q": members}}


def topic(**members: object) -> dict[str, object]:
    return {"topics": {"t": members}}


def subscription(**members: object) -> dict[str, object]:
    return topic(subscriptions={"s": members})


def rule(**members: object) -> dict[str, object]:
    return subscription(rules={"r": members})


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        ({"topic": {}}, "topic is not known"),
        ({"queues": []}, "queues must be an object"),
        ({"queues": {"q": 1}}, "queues.q must be an object"),
        ({"queues": {"q": {}, "Q": {}}}, "queues.Q is there twice"),
        ({"queues": {"a": {}}, "topics": {"A": {}}}, "topics.A has the name of a queue"),
        (queue(lockDuration="PT5M1S"), "queues.q.lockDuration"),
        (queue(lockDuration="PT0S"), "queues.q.lockDuration"),
        (queue(lockDuration="1 minute"), "queues.q.lockDuration"),
        (queue(lockDuration=60), "queues.q.lockDuration"),
        (queue(maxDeliveryCount=0), "queues.q.maxDeliveryCount"),
        (queue(maxDeliveryCount="3"), "queues.q.maxDeliveryCount"),
        (queue(maxDeliveryCount=True), "queues.q.maxDeliveryCount"),
        (queue(duplicateDetectionHistoryTimeWindow="PT19S"), "queues.q.duplicateDetectionHistoryTimeWindow"),
        (queue(duplicateDetectionHistoryTimeWindow="P8D"), "queues.q.duplicateDetectionHistoryTimeWindow"),
        (queue(deadLetterResubmissionAllowance=14), "queues.q.deadLetterResubmissionAllowance"),
        (queue(requiresSession="yes"), "queues.q.requiresSession"),
        (queue(forwardTo="other"), "queues.q.forwardTo is not known"),
        (queue(requiresDuplicateDetection=True), "queues.q.requiresDuplicateDetection is not known"),
        (queue(maxDeliverycount=3), "queues.q.maxDeliverycount is not known"),
        (topic(lockDuration="PT1M"), "topics.t.lockDuration is not known"),
        (topic(subscriptions=["s"]), "topics.t.subscriptions must be an object"),
        (subscription(enablePartitioning=True), "topics.t.subscriptions.s.enablePartitioning is not known"),
        (subscription(maxDeliveryCount=0), "topics.t.subscriptions.s.maxDeliveryCount"),
        (subscription(rules={"x" * 51: {"sqlExpression": "1=1"}}), "topics.t.subscriptions.s.rules"),
        (rule(sqlExpression="1=1", action={"sqlExpression": "SET a = 1"}), "rules.r.action cannot be run"),
        (topic() | {"serviceBusTier": "Basic"}, "topics.t needs a higher serviceBusTier"),
        (queue(requiresSession=True) | {"serviceBusTier": "Basic"}, "queues.q needs a higher serviceBusTier"),
        (rule(), "topics.t.subscriptions.s.rules.r must have either"),
        (rule(sqlExpression="1=1", correlationFilter={"to": "x"}), "topics.t.subscriptions.s.rules.r must have either"),
        (rule(sqlExpression="colour"), "topics.t.subscriptions.s.rules.r is no filter: what stands before"),
        (rule(sqlFilter="1=1"), "topics.t.subscriptions.s.rules.r.sqlFilter is not known"),
        (rule(correlationFilter={}), "topics.t.subscriptions.s.rules.r is no filter"),
        (rule(correlationFilter={"subject": "x"}), "rules.r.correlationFilter.subject is not known"),
        (rule(correlationFilter={"label": 1}), "rules.r.correlationFilter.label must be a string"),
    ],
)
def test_what_the_service_or_the_stand_in_does_not_have(document: dict[str, object], reason: str) -> None:
    """What Azure would refuse, is mistyped or not built here stops the broker from starting, named with its path."""
    with pytest.raises(TopologyError, match=re.escape(reason)):
        parse_topology(document)


@pytest.mark.parametrize("content", ["{", "[]", ""])
def test_a_file_that_holds_no_topology(tmp_path: Path, content: str) -> None:
    """A broken file is an error that names it, not a broker without queues."""
    file = tmp_path / "topology.json"
    file.write_text(content)
    with pytest.raises(TopologyError, match=r"topology\.json"):
        read_document(file)
