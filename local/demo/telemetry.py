"""What the app said of itself while the stories were told. Not evidence: the ledger never asks the app."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from local.stack import Metric, Monitor

PREFIX = "idempotency."
"""Of the app's own metrics; the runtime tells of processor and memory, too."""

DELIVERIES = PREFIX + "deliveries"
DURATION = PREFIX + "delivery.duration"
LAG = PREFIX + "event.lag"
REQUESTS = PREFIX + "store.duration"
CHARGE = PREFIX + "store.request_charge"

OUTCOMES = ("processed", "duplicate", "stale", "rejected", "failed")
"""Columns of the table; others are in the file."""

EXPORT_SECONDS = 2
"""Between two exports of metrics. The stack's usual half second costs the worker a noticeable share of its CPU time."""

PAUSE_SECONDS = 0.5
"""For an export that is under way."""

LONGEST_SECONDS = 20.0
"""Something new comes as long as somebody works; at the end of a run nobody does."""

TRACED_ORDERS = 20
"""Roughly how many orders keep their trace in a run that is not verbose."""


def reduced(orders: int) -> dict[str, str]:
    """App settings that export fewer traces and logs. Exporting all of them takes a fifth of the worker's CPU time."""
    return {
        "IDEMPOTENCY_LOG_EVERY_EVENT": "false",
        "PYTHON_APPLICATIONINSIGHTS_LOGGER_NAME": "idempotency",
        "OTEL_TRACES_SAMPLER": "microsoft.fixed_percentage",
        "OTEL_TRACES_SAMPLER_ARG": str(min(1.0, TRACED_ORDERS / orders)),
    }


async def gather(monitor: Monitor, *, pause: float = PAUSE_SECONDS) -> list[Metric]:
    """The app's metrics, once no more come. Raises ControlFailed; TimeoutError when they never stop coming."""
    async with asyncio.timeout(LONGEST_SECONDS):
        known = await _own(monitor)
        while True:
            await asyncio.sleep(pause)
            now = await _own(monitor)
            if now == known:
                return now
            known = now


def table(metrics: Sequence[Metric]) -> str:
    """For people: a line a consumer, and one for what all of them asked of the database."""
    heading = f"{'app telemetry':<24}{''.join(f'{each:>11}' for each in OUTCOMES)}{'mean':>12}{'lag':>12}"
    consumers = sorted({metric.attributes["consumer"] for metric in metrics if metric.name == DELIVERIES})
    return "\n".join([heading, *(_consumer(name, metrics) for name in consumers), _database(metrics)])


def details(metrics: Sequence[Metric]) -> str:
    """For whoever wants all of it: each metric with each combination of attributes, a line each."""
    lines = [f"{'metric':<40}{'sum':>14}{'count':>10}{'greatest':>12}  attributes"]
    for metric in sorted(metrics, key=lambda each: (each.name, sorted(each.attributes.items()))):
        attributes = " ".join(f"{name}={value}" for name, value in sorted(metric.attributes.items()))
        lines.append(f"{metric.name:<40}{metric.sum:>14.6g}{metric.count:>10}{metric.max:>12.4g}  {attributes}")
    if any(metric.name == CHARGE for metric in metrics):
        lines.append(f"\n{CHARGE} comes from the stand-in's formula; it was not measured on Cosmos DB.")
    return "\n".join(lines) + "\n"


def footnote(crashes: int) -> str:
    """Why these numbers are not the ledger's."""
    if not crashes:
        return "(Counted by delivery, repeats included.)"
    return "(Counted by delivery, repeats included, except metrics lost with killed workers.)"


def _consumer(name: str, metrics: Sequence[Metric]) -> str:
    mine = [metric for metric in metrics if metric.attributes.get("consumer") == name]
    counts = "".join(f"{_ended(mine, outcome):>11.0f}" for outcome in OUTCOMES)
    return f"{name:<24}{counts}{_mean(_total(mine, DURATION)):>12}{_mean(_total(mine, LAG)):>12}"


def _database(metrics: Sequence[Metric]) -> str:
    requests, charge = _total(metrics, REQUESTS), _total(metrics, CHARGE)
    processed = _ended(metrics, "processed")
    each = f", {charge.sum / processed:.3g} RU per message (stand-in's formula)" if processed else ""
    return f"{requests.count} requests to the database, {_mean(requests)} each{each}"


@dataclass(frozen=True, slots=True)
class Total:
    """Of several metrics."""

    sum: float
    """Of all measurements."""
    count: int
    """How many measurements."""


def _ended(metrics: Iterable[Metric], outcome: str) -> float:
    return _total((metric for metric in metrics if metric.attributes.get("outcome") == outcome), DELIVERIES).sum


def _total(metrics: Iterable[Metric], name: str) -> Total:
    chosen = [metric for metric in metrics if metric.name == name]
    return Total(sum(metric.sum for metric in chosen), sum(metric.count for metric in chosen))


def _mean(total: Total) -> str:
    return f"{total.sum / total.count:.3g} s" if total.count else "-"


async def _own(monitor: Monitor) -> list[Metric]:
    return [metric for metric in await monitor.metrics() if metric.name.startswith(PREFIX)]
