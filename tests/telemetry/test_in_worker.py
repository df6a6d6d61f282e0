"""Tests the sample app's metrics, traces and logs, using Microsoft's worker library and the real Azure SDKs."""

import asyncio
import json
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import pytest

from local.cosmos import Cosmos
from tests.support.child_process import report_of
from tests.support.examples import SERVICES
from tests.support.settlement_service import serving
from tests.support.telemetry_in_worker import HOST_TRACEPARENT, INVOCATIONS, PRODUCERS

ROOT = Path(__file__).parents[2]
_NO_STORAGE = (
    "AccountName=shop;AccountKey=a2V5;TableEndpoint=http://127.0.0.1:1/shop;BlobEndpoint=http://127.0.0.1:1/shop"
)
"""A connection string for a closed port, so that saving a rejected event fails, and its batch fails too."""
_MESSAGE, _COPY, _KEYLESS, _BATCH, _FAILED_BATCH = range(len(INVOCATIONS))


async def run() -> dict[str, Any]:
    """Run `tests.support.telemetry_in_worker` against local services and return its report."""
    async with Cosmos.serving(topology=ROOT / "topology.json") as cosmos, serving() as service:
        service.locked = AlwaysLocked()
        host, port = service.address.split(":")
        settings = {
            "CosmosConnection": cosmos.connection_string,
            "AzureWebJobsStorage": _NO_STORAGE,
            "PYTHON_ENABLE_OPENTELEMETRY": "true",
            "IDEMPOTENCY_LOG_EVERY_EVENT": "true",
            **SERVICES,
        }
        arguments = ("--host", host, "--port", port)
        return dict(await report_of("tests.support.telemetry_in_worker", *arguments, settings=settings))


class AlwaysLocked(set[str]):
    """A fake set of valid Service Bus lock tokens. It contains every token but "unknown", even after settlement."""

    def __contains__(self, token: object) -> bool:
        return token != "unknown"


@pytest.fixture(scope="module")
def report() -> dict[str, Any]:
    return asyncio.run(run())


@pytest.fixture(scope="module")
def invocations(report: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the span of each invocation, in the order of `INVOCATIONS`."""
    return [span for span in report["spans"] if span["kind"] == "SpanKind.CONSUMER"]


def context(traceparent: str) -> list[int]:
    """Return the trace id and span id of a `traceparent` as integers."""
    _, trace_id, span_id, _ = traceparent.split("-")
    return [int(trace_id, 16), int(span_id, 16)]


def points(report: dict[str, Any], metric: str) -> list[dict[str, Any]]:
    """Return the data points of every metric that matches a name or a pattern such as `idempotency.*`."""
    return [
        point
        for resource in report["metrics"]["resource_metrics"]
        for scope in resource["scope_metrics"]
        for one in scope["metrics"]
        if fnmatchcase(one["name"], metric)
        for point in one["data"]["data_points"]
    ]


def counts(report: dict[str, Any], metric: str) -> dict[tuple[Any, ...], Any]:
    """Return a counter's values, keyed by the tuple of their attribute values."""
    return {tuple(point["attributes"].values()): point["value"] for point in points(report, metric)}


def test_only_the_batch_with_an_event_that_cannot_be_parked_fails(report: dict[str, Any]) -> None:
    """An invocation still succeeds if its Service Bus message cannot be completed."""
    assert [error is None for error in report["errors"]] == [True, True, True, True, False]


def test_a_single_message_continues_its_producers_trace(invocations: list[dict[str, Any]]) -> None:
    """The span also links to the Functions host's span for the invocation."""
    span = invocations[_MESSAGE]
    assert (span["name"], span["parent"], span["links"]) == (
        "process orders",
        context(PRODUCERS[0]),
        [context(HOST_TRACEPARENT)],
    )


def test_a_batch_span_is_a_child_of_the_host_span_and_links_to_its_producers(invocations: list[dict[str, Any]]) -> None:
    """The batch has one span, with a link for each event that carries a trace context."""
    span = invocations[_BATCH]
    assert span["name"] == "process stock-movements"
    assert (span["parent"], span["links"]) == (
        context(HOST_TRACEPARENT),
        [context(producer) for producer in PRODUCERS[1:]],
    )
    assert (span["attributes"]["processed"], span["attributes"]["messaging.batch.message_count"]) == (3, 3)


def test_database_requests_are_child_spans_of_their_invocation(
    report: dict[str, Any], invocations: list[dict[str, Any]]
) -> None:
    """A new message needs one Cosmos DB commit. An Event Hubs batch needs one for each Cosmos DB partition key.

    A duplicate that is found in the cache, or a message without an id, needs no database request.
    """
    requests = [
        [span["name"] for span in report["spans"] if span["parent"] == invocation["id"]] for invocation in invocations
    ]
    assert [sorted(names) for names in requests[:_FAILED_BATCH]] == [
        ["commit orders"],
        [],
        [],
        ["commit stock", "commit stock", "read stock", "read stock"],  # the handler reads the stock level first
    ]
    commit = next(span for span in report["spans"] if span["name"] == "commit orders")
    assert (commit["attributes"]["status"], commit["attributes"]["requestCharge"] > 0) == (200, True)


def test_spans_record_the_outcome_or_the_exception_class(invocations: list[dict[str, Any]]) -> None:
    assert [invocations[n]["attributes"]["outcome"] for n in (_MESSAGE, _COPY, _KEYLESS)] == [
        "processed",
        "duplicate",
        "rejected",
    ]
    failed = invocations[_FAILED_BATCH]
    assert (failed["status"]["status_code"], failed["attributes"]["error"]) == ("ERROR", "TransientFailure")


def test_deliveries_are_counted_by_consumer_outcome_and_reason(report: dict[str, Any]) -> None:
    """An event is counted even if its batch fails afterwards."""
    assert counts(report, "idempotency.deliveries") == {
        ("place_order", "processed"): 1,
        ("place_order", "duplicate"): 1,
        ("place_order", "rejected", "NoStableKey"): 1,
        ("record_movement", "processed"): 4,
        ("record_movement", "rejected", "Malformed"): 1,
    }
    assert counts(report, "idempotency.settlement.failures") == {("orders", "complete"): 1}
    assert counts(report, "idempotency.parked") == {}
    commit = {"operation": "commit", "container": "orders", "status": 200}
    assert [call["count"] for call in points(report, "idempotency.store.duration") if call["attributes"] == commit] == [
        1
    ]
    [age] = points(report, "idempotency.duplicate.age")
    assert (age["attributes"], age["count"]) == ({"consumer": "place_order"}, 1)


def test_metric_attributes_contain_no_message_ids_or_partition_keys(report: dict[str, Any]) -> None:
    """The number of time series must not grow with the number of messages."""
    attributes_json = json.dumps([point["attributes"] for point in points(report, "idempotency.*")])
    assert "place_order" in attributes_json
    assert not [id for id in ("1001", "m-1", "sku-1", "c-9") if id in attributes_json]


def test_log_lines_have_fields_and_belong_to_their_trace(
    report: dict[str, Any], invocations: list[dict[str, Any]]
) -> None:
    """Application Insights shows log attributes as `customDimensions`, and links a log to its trace by the ids."""
    lines = [line for line in report["logs"] if (line["attributes"] or {}).get("event")]
    events = [(line["attributes"]["event"], line["attributes"]["outcome"]) for line in lines]
    assert events[:4] == [
        ("DeliveryEnded", "processed"),
        ("DeliveryEnded", "duplicate"),
        ("SettlementFailed", "duplicate"),
        ("DeliveryEnded", "rejected"),
    ]
    known = {"consumer": "place_order", "messageId": "1001/placed", "correlationId": "c-9"}
    for line, attempt in zip(lines[:3], (1, 2, 2), strict=True):
        attributes = line["attributes"]
        assert {name: attributes[name] for name in known} == known
        assert (attributes["attempt"], len(attributes["key"])) == (attempt, len(lines[0]["attributes"]["key"]))
    assert lines[0]["attributes"]["key"] == lines[2]["attributes"]["key"]
    assert [int(lines[0][name], 16) for name in ("trace_id", "span_id")] == invocations[_MESSAGE]["id"]
    assert "sku-1" not in json.dumps(lines[:4])  # "sku-1" is in the order's body, which must not be logged
