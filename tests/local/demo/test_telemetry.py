from unittest.mock import AsyncMock

from local.demo import telemetry
from local.stack import Metric


def metric(name, total, count=1, **attributes):
    return Metric(f"idempotency.{name}", attributes, total, count, total)


def test_the_table_has_a_line_for_each_consumer_and_the_file_one_for_each_metric():
    metrics = [
        metric("deliveries", 7, consumer="place_order", outcome="processed"),
        metric("deliveries", 1, consumer="place_order", outcome="failed"),
        metric("delivery.duration", 1, 3, consumer="place_order", outcome="processed"),
        metric("delivery.duration", 3, 1, consumer="place_order", outcome="failed"),
        metric("event.lag", 6, 4, consumer="place_order"),
        metric("store.duration", 0.5, 10),
        metric("store.request_charge", 70, 10),
    ]
    assert [" ".join(line.split()) for line in telemetry.table(metrics, kills=2).splitlines()] == [
        "app telemetry processed duplicate stale rejected failed mean lag",
        "place_order 7 0 0 0 1 1 s 1.5 s",
        "10 requests to the database, 0.05 s each, 10 RU per message (stand-in's formula)",
        "(Counted by delivery, repeats included, except metrics lost with killed workers.)",
    ]
    _, *lines, _, footnote = telemetry.details(metrics).splitlines()
    assert len(lines) == len(metrics)
    assert lines[0].split() == ["idempotency.deliveries", "1", "1", "1", "consumer=place_order", "outcome=failed"]
    assert "stand-in's formula" in footnote


def test_an_app_that_exported_nothing_has_an_empty_table():
    lines = telemetry.table([], kills=0).splitlines()
    assert lines[1:] == ["0 requests to the database, - each", "(Counted by delivery, repeats included.)"]


async def test_metrics_are_read_until_those_of_the_library_stop_changing(monkeypatch):
    monkeypatch.setattr(telemetry, "EXPORT_SECONDS", 0)
    monkeypatch.setattr(telemetry, "POLL_SECONDS", 0)
    monitor = AsyncMock()
    monitor.metrics.side_effect = [
        [metric("deliveries", total), Metric("\\Processor", {}, poll, 1, poll)] for poll, total in enumerate([1, 2, 2])
    ]
    assert await telemetry.read_metrics(monitor) == [metric("deliveries", 2)]
