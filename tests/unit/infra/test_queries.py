"""Queries: only names from docs/reference/telemetry.md, and what the rules and the workbook need."""

import json
import re
from datetime import timedelta

import pytest

from shared.idempotency.errors import Reason, SendRefusal
from shared.relay.relay import _OVERDUE
from shared.topology import Topology
from shared.transports.service_bus import PATIENCE

from .tree import INFRA, ROOT, at, files, text

FILES = files()
QUERIES = {path.stem + f" ({path.parent.name})": path for path in sorted((INFRA / "queries").rglob("*.kql"))}
QUERIES |= {f"{path.stem} (console)": path for path in sorted((ROOT / "shared/operations/queries").glob("*.kql"))}
TOPOLOGY = Topology.read(ROOT / "topology.json")
HUBS = TOPOLOGY.event_hubs
ALERTS = FILES["log-alerts"].variables["logAlerts"]
WORKSPACE_ALERTS = FILES["log-alerts"].variables["workspaceAlerts"]
SERVICE_ALERTS = FILES["alerts"].variables["serviceAlerts"]
OF_LOG_LINES = "came-again (console)"
OF_THE_APP = {
    name: path
    for name, path in QUERIES.items()
    if path.parent.name in ("alerts", "workbook", "queries")
    and name not in (OF_LOG_LINES, "app-answers-5xx (alerts)", "requests-refused (alerts)")
}
OF_THE_WORKSPACE = {name: path for name, path in QUERIES.items() if path.parent.name == "workspace-alerts"}
PAGE = (ROOT / "docs" / "reference" / "telemetry.md").read_text()
METRICS = {
    name: set(re.findall(r"`(\w+)`", attributes))
    for name, attributes in re.findall(r"^\| `(idempotency\.[\w.]+)` \| \w+ \|[^|]*\|([^|]*)\|", PAGE, re.MULTILINE)
}
METRICS_SECTION = PAGE.partition("## Metrics")[2].partition("\n## ")[0]
VALUES = {
    name: set(re.findall(r"`(\w+)`", values))
    for name, values in re.findall(r"^\| `(\w+)` \|([^|]*)\|$", METRICS_SECTION, re.MULTILINE)
}


def statements(query):
    """The query without comments."""
    return re.sub(r"//.*", "", query)


def without_texts(query):
    return re.sub(r"'[^']*'", "''", statements(query))


@pytest.mark.parametrize("name", OF_THE_APP)
def test_queries_ask_for_metrics_that_exist_with_the_attributes_they_have(name):
    """Spans are sampled, so no query counts them; names are those of the one page."""
    for part in re.split(r"\bcustomMetrics\b", statements(QUERIES[name].read_text()))[1:]:
        metrics = re.findall(r"'(idempotency\.[\w.]+)'", part)
        assert metrics
        assert set(metrics) <= set(METRICS)
        attributes = set(re.findall(r"customDimensions\.(\w+)", part))
        assert attributes <= set.intersection(*(METRICS[metric] for metric in metrics))


@pytest.mark.parametrize("name", QUERIES)
def test_queries_compare_with_values_that_occur(name):
    """An outcome or a reason that is never sent would make a rule that never fires."""
    compared = re.findall(r"customDimensions\.(\w+) == '([^']*)'", statements(QUERIES[name].read_text()))
    assert [(attribute, value) for attribute, value in compared if attribute in VALUES and not (
        value in VALUES[attribute] or (attribute == "status" and value.isdigit())
    )] == []  # fmt: skip


@pytest.mark.parametrize("name", OF_THE_APP)
def test_queries_read_one_table(name):
    """customMetrics, which is not sampled."""
    query = without_texts(QUERIES[name].read_text())
    assert not re.findall(r"\b(?:traces|requests|dependencies|customEvents|exceptions)\b", query)


def test_the_query_of_log_lines_asks_for_fields_that_they_have():
    """As the page lists them for the end of a delivery."""
    [row] = re.findall(r"^\| `DeliveryEnded` \|.*$", PAGE, re.MULTILINE)
    asked = set(re.findall(r"customDimensions\.(\w+)", statements(QUERIES[OF_LOG_LINES].read_text())))
    assert asked - {"event"} <= set(re.findall(r"`(\w+)`", row))


@pytest.mark.parametrize("name", OF_THE_WORKSPACE)
def test_queries_of_the_workspace_ask_for_metrics_that_exist(name):
    """The services' own names, of those that are exported; a comparison with what is not there counts it as 0."""
    query = statements(OF_THE_WORKSPACE[name].read_text())
    # "Supported metrics", column "DS Export": how many messages wait or are dead-lettered never reaches a workspace.
    assert set(re.findall(r"MetricName == '(\w+)'", query)) <= {"IncomingMessages", "OutgoingMessages"}
    assert set(re.findall(r"\bName == '([\w.]+)'", query)) <= set(METRICS)
    assert set(re.findall(r"\b(App\w+|Azure\w+)\b", query)) <= {"AppMetrics", "AppTraces", "AzureMetrics"}
    assert ("toscalar" in query) == ("coalesce(" in query)


@pytest.mark.parametrize("name", ["queues-stand-still", "streams-stand-still", "streams-fall-behind"])
def test_what_has_just_come_does_not_stand_still(name):
    """A single message in a quiet hour, on its way when the rule looks, is no fault."""
    query = statements((INFRA / "queries" / "workspace-alerts" / f"{name}.kql").read_text())
    assert "MetricName == 'IncomingMessages' and TimeGenerated < ago(10m)" in query


def test_a_last_delivery_is_found_by_fields_that_are_logged():
    query = statements((INFRA / "queries" / "workspace-alerts" / "new-dead-letters.kql").read_text())
    fields = set(re.findall(r"Properties\.(\w+)", query))
    assert fields <= set(re.findall(r"`(\w+)`", re.search(r"^\| `DeliveryEnded`.*", PAGE, re.MULTILINE)[0])) | {"event"}


@pytest.mark.parametrize("alert", WORKSPACE_ALERTS, ids=lambda alert: alert["name"])
def test_rules_of_the_workspace_get_a_value_for_each_subject(alert):
    """Each has the query of its name."""
    assert text(alert["query"]) == f"loadTextContent('../queries/workspace-alerts/{alert['name']}.kql')"
    assert alert["periods"] == 1


def test_the_page_was_understood():
    """The tables of the page were found; a reason that the library knows is a reason of the page."""
    assert len(METRICS) >= 10
    assert VALUES["reason"] == {str(reason) for reason in Reason}


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert["name"])
def test_rules_get_a_value_for_each_subject(alert):
    """And the time where a rule looks at several windows in a row."""
    query = (INFRA / "queries" / "alerts" / f"{alert['name']}.kql").read_text()
    assert text(alert["query"]) == f"loadTextContent('../queries/alerts/{alert['name']}.kql')"
    assert ("timestamp" in statements(query)) == (alert["periods"] > 1)
    assert alert["description"].endswith(".")


def test_one_partition_that_stands_still_is_seen_without_the_app():
    """Half of a partition's share is over the threshold; each hub has one reader, or what it reads would hide it."""
    (alert,) = [alert for alert in WORKSPACE_ALERTS if alert["name"] == "streams-fall-behind"]
    query = statements((INFRA / "queries" / "workspace-alerts" / "streams-fall-behind.kql").read_text())
    assert dict(re.findall(r"(\w+) = sumif\(Total, MetricName == '(\w+)'", query)) == {
        "came": "IncomingMessages",
        "went": "OutgoingMessages",
    }
    assert set(re.findall(r"\b\w+ = (.*)", query)) >= {"100.0 * (came - went - coalesce(published, 0.0)) / came"}
    for hub in HUBS.values():
        assert alert["threshold"] < 100 / hub.partition_count / 2
        assert len(hub.consumer_groups) <= 1


def test_alerts_by_entity_are_for_what_the_app_reads():
    """Queues and topics, whose number counts their subscriptions' dead letters; hubs with a consumer group of ours."""
    (letters,) = [one for one in FILES["alerts"].made("Microsoft.Insights/metricAlerts") if one.symbol == "deadLetters"]
    (criterion,) = at(letters.body, "properties.criteria.allOf")
    assert text(criterion["dimensions"][0]["values"]) == "concat(queueNames, topicNames)"
    assert text(FILES["alerts"].variables["hubNames"]) == (
        "map(filter(hubs, hub => !empty(hub.value.consumerGroups)), hub => hub.key)"
    )


def test_a_sweep_that_stands_still_grows_old_like_a_message():
    """Nothing told would be nothing wrong; and what sweeps find when all is well is no reason to wake anybody."""
    (alert,) = [alert for alert in WORKSPACE_ALERTS if alert["name"] == "outbox-falls-behind"]
    query = statements((INFRA / "queries" / "workspace-alerts" / "outbox-falls-behind.kql").read_text())
    assert "arg_max(TimeGenerated, Max)" in query
    assert set(re.findall(r"Properties\.(\w+)", query)) == METRICS["idempotency.outbox.oldest"]
    assert "value = Max + (now() - TimeGenerated) / 1s" in query
    sweeps_apart, until_it_is_told = timedelta(minutes=1), timedelta(minutes=5)
    assert alert["threshold"] > (_OVERDUE + sweeps_apart + until_it_is_told).total_seconds()


def test_a_claim_is_left_only_when_its_message_had_the_time_to_come_back():
    """An outage of the database uses up every delivery that a queue gives: until then the message helps itself."""
    (alert,) = [alert for alert in ALERTS if alert["name"] == "claims-left"]
    subscriptions = [each for topic in TOPOLOGY.topics.values() for each in topic.subscriptions.values()]
    deliveries = max(one.max_delivery_count for one in [*TOPOLOGY.queues.values(), *subscriptions])
    assert alert["threshold"] > deliveries * PATIENCE


def test_what_needs_a_person_has_an_alert():
    """Every alert there is, by name: none goes, and none comes, unnoticed."""
    assert {alert["name"] for alert in ALERTS} == {
        "app-answers-5xx",
        "claims-left",
        "duplicate-share",
        "event-lag",
        "failing-code",
        "failing-commits",
        "fingerprint-mismatches",
        "line-stopped",
        "outbox-parked",
        "outbox-swept",
        "parked-events",
        "rejected-messages",
        "requests-refused",
        "store-throttling",
        "uncertain-effects",
    }
    assert {alert["name"] for alert in WORKSPACE_ALERTS} == {
        "new-dead-letters",
        "outbox-falls-behind",
        "queues-stand-still",
        "streams-fall-behind",
        "streams-stand-still",
    }
    assert {(alert["name"], alert["metric"]) for alert in SERVICE_ALERTS} == {
        ("database-near-its-limit", "NormalizedRUConsumption"),
        ("queues-throttled", "ThrottledRequests"),
        ("streams-throttled", "ThrottledRequests"),
    }
    rules = [one for one in FILES["alerts"].made("Microsoft.Insights/metricAlerts") if one.symbol != "serviceAlert"]
    broker = {text(one.body["name"]).strip("'") for one in rules}
    assert broker == {"dead-letters", "queue-stands-still-${replace(queue, '/', '~')}", "stream-stands-still-${hub}"}
    watched = {criterion["metricName"] for one in rules for criterion in at(one.body, "properties.criteria.allOf")}
    # "Supported metrics for Microsoft.ServiceBus/Namespaces" and "… Microsoft.EventHub/Namespaces".
    assert watched == {
        "DeadletteredMessages",
        "ActiveMessages",
        "CompleteMessage",
        "IncomingMessages",
        "OutgoingMessages",
    }


def test_people_are_told_what_to_do_for_every_reason():
    """A reason that is added to the library gets its line."""
    query = (INFRA / "queries" / "workbook" / "needs-a-person.kql").read_text()
    found = re.findall(r"^    (what == 'not sent' and )?why == '(\w+)', '", query, re.MULTILINE)
    assert {why for sending, why in found if not sending} == {str(reason) for reason in Reason}
    assert {why for sending, why in found if sending} == {str(refusal) for refusal in SendRefusal}


def test_the_workbook_shows_every_query_that_is_kept_for_it():
    """Each step of type 3 has the query of its name; texts and the choice of time are as they stand."""
    workbook = json.loads((INFRA / "workbook.json").read_text())
    shown = [item for item in workbook["items"] if item["type"] == FILES["workbook"].variables["queryStep"]]
    kept = {path.stem for path in (INFRA / "queries" / "workbook").glob("*.kql")}
    assert sorted(item["name"] for item in shown) == sorted(kept)
    assert {name: text(value) for name, value in FILES["workbook"].variables["queries"].items()} == {
        name: f"loadTextContent('../queries/workbook/{name}.kql')" for name in kept
    }
    for item in shown:
        assert item["content"]["timeContextFromParameter"] == "TimeRange"
        assert item["content"]["title"]
        assert "query" not in item["content"]
    (time,) = [item for item in workbook["items"] if item["type"] == 9]
    assert [one["name"] for one in time["content"]["parameters"]] == ["TimeRange"]
