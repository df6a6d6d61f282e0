"""The app's own metrics. They are shown, but no check relies on them."""

import asyncio
from collections.abc import Sequence

from local.stack import Metric, Monitor

from .waiting import deadline

PREFIX = "idempotency."
DELIVERIES = PREFIX + "deliveries"
DURATION = PREFIX + "delivery.duration"
LAG = PREFIX + "event.lag"
REQUESTS = PREFIX + "store.duration"
CHARGE = PREFIX + "store.request_charge"
OUTCOMES = ("processed", "duplicate", "stale", "rejected", "failed")
TABLE_ROW = "{:<24}" + "{:>11}" * len(OUTCOMES) + "{:>12}{:>12}"

EXPORT_SECONDS = 2
"""The stack's usual half second costs the worker a noticeable share of its CPU time."""
POLL_SECONDS = 0.5
TRACED_ORDERS = 20
"""Roughly how many orders keep their trace in a run that is not verbose."""
UNUSED_INSTRUMENTATIONS = "azure_sdk,django,fastapi,flask,httpx,httpx2,psycopg2,requests,urllib,urllib3"
"""Loading the one for FastAPI alone takes a quarter of each worker's start."""


def reduced_settings(orders: int) -> dict[str, str]:
    """App settings that export fewer traces and logs. Exporting all of them takes a fifth of the worker's CPU time."""
    return {
        "IDEMPOTENCY_LOG_EVERY_EVENT": "false",
        "PYTHON_APPLICATIONINSIGHTS_LOGGER_NAME": "idempotency",
        "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS": UNUSED_INSTRUMENTATIONS,
        "OTEL_TRACES_SAMPLER": "microsoft.fixed_percentage",
        "OTEL_TRACES_SAMPLER_ARG": str(min(1.0, TRACED_ORDERS / orders)),
    }


async def read_metrics(monitor: Monitor) -> list[Metric]:
    """Return the library's metrics, after the next export and once they have stopped changing."""
    await asyncio.sleep(EXPORT_SECONDS)
    previous = None
    async with deadline("the app's metrics"):
        while True:
            metrics = [metric for metric in await monitor.metrics() if metric.name.startswith(PREFIX)]
            if metrics == previous:
                return metrics
            previous = metrics
            await asyncio.sleep(POLL_SECONDS)


def table(metrics: Sequence[Metric], kills: int) -> str:
    """One line for each consumer, and one for their database requests."""
    lines = [TABLE_ROW.format("app telemetry", *OUTCOMES, "mean", "lag")]
    for consumer in sorted({metric.attributes["consumer"] for metric in metrics if metric.name == DELIVERIES}):
        own = [metric for metric in metrics if metric.attributes.get("consumer") == consumer]
        counts = [round(_deliveries(own, outcome)) for outcome in OUTCOMES]
        lines.append(TABLE_ROW.format(consumer, *counts, _mean(own, DURATION), _mean(own, LAG)))

    processed = _deliveries(metrics, "processed")
    cost = f", {_sum(metrics, CHARGE) / processed:.3g} RU per message (stand-in's formula)" if processed else ""
    lines.append(f"{_count(metrics, REQUESTS)} requests to the database, {_mean(metrics, REQUESTS)} each{cost}")
    exception = ", except metrics lost with killed workers" if kills else ""
    lines.append(f"(Counted by delivery, repeats included{exception}.)")
    return "\n".join(lines)


def details(metrics: Sequence[Metric]) -> str:
    """One line for each metric and combination of attributes."""
    lines = [f"{'metric':<40}{'sum':>14}{'count':>10}{'greatest':>12}  attributes"]
    for metric in sorted(metrics, key=lambda each: (each.name, sorted(each.attributes.items()))):
        attributes = " ".join(f"{name}={value}" for name, value in sorted(metric.attributes.items()))
        lines.append(f"{metric.name:<40}{metric.sum:>14.6g}{metric.count:>10}{metric.max:>12.4g}  {attributes}")
    if _count(metrics, CHARGE):
        lines.append(f"\n{CHARGE} comes from the stand-in's formula; it was not measured on Cosmos DB.")
    return "\n".join(lines) + "\n"


def _deliveries(metrics: Sequence[Metric], outcome: str) -> float:
    return _sum([metric for metric in metrics if metric.attributes.get("outcome") == outcome], DELIVERIES)


def _sum(metrics: Sequence[Metric], name: str) -> float:
    return sum(metric.sum for metric in metrics if metric.name == name)


def _count(metrics: Sequence[Metric], name: str) -> int:
    return sum(metric.count for metric in metrics if metric.name == name)


def _mean(metrics: Sequence[Metric], name: str) -> str:
    count = _count(metrics, name)
    return f"{_sum(metrics, name) / count:.3g} s" if count else "-"
