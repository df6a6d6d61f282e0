"""Stores the results of `peers.py` in `cost.json` and formats them as the tables of bench/README.md."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from .measuring import Phase, Results, Variant

ROOT = Path(__file__).parents[1]
NUMBERS = ROOT / "bench/cost.json"


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one message."""

    requests: float
    """The average number of database requests."""
    request_units: float
    """The request charge in RU, as estimated by the local Cosmos DB server."""
    cpu_ratio: float
    """CPU time of the client process, divided by the CPU time of a bare SDK request."""


type Costs = Mapping[str, Mapping[Phase, Cost]]
"""The cost per message, by implementation name and then by kind of delivery, such as new or redelivered."""


def of(variants: Sequence[Variant], results: Results) -> Costs:
    """Compute each implementation's cost per message.

    The first variant is the baseline for the CPU time of all others, and is not in the result.
    """
    baseline, *compared = (variant.name for variant in variants)

    def cost(name: str, phase: Phase) -> Cost:
        samples = results[phase]
        each, count = samples[name], len(samples[name].seconds)
        ratio = each.cpu_ratio(samples[baseline])
        return Cost(round(each.requests / count, 2), round(each.charge / count, 1), round(ratio, 2))

    return {name: {phase: cost(name, phase) for phase in Phase} for name in compared}


def write(costs: Costs) -> None:
    """Save the costs to `cost.json`."""
    plain = {name: {phase: asdict(cost) for phase, cost in phases.items()} for name, phases in costs.items()}
    NUMBERS.write_text(json.dumps(plain, indent=2) + "\n")


def read() -> Costs:
    """Return the costs saved in `cost.json`."""
    kept = json.loads(NUMBERS.read_text())
    return {name: {Phase(phase): Cost(**cost) for phase, cost in phases.items()} for name, phases in kept.items()}


def tables(costs: Costs) -> list[str]:
    return [_table(costs, (Phase.NEW, Phase.REDELIVERED)), _table(costs, (Phase.HOT, Phase.COLD))]


def _table(costs: Costs, phases: Sequence[Phase]) -> str:
    rows = [("for each message", *phases), ("---",) * (len(phases) + 1)]
    rows += [(name, *(_format_cost(samples[phase]) for phase in phases)) for name, samples in costs.items()]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def _format_cost(cost: Cost) -> str:
    requests = "1 request" if cost.requests == 1 else f"{cost.requests:g} requests"
    return f"{requests}, {cost.request_units:.0f} RU, {cost.cpu_ratio:.2f} ×"
