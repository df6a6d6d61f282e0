"""What `peers.py` has measured, as it is shown: the numbers in `cost.json`, and the tables that are made of them."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from .measuring import Phase, Results, Way

ROOT = Path(__file__).parents[1]
NUMBERS = ROOT / "bench/cost.json"


@dataclass(frozen=True, slots=True)
class Cost:
    """Of one message."""

    requests: float
    """To the database."""
    request_units: float
    """By the local database's formula."""
    times_floor: float
    """Processor time of the client's process, beside that of the floor."""


type Costs = Mapping[str, Mapping[Phase, Cost]]
"""By the way's name, and by what is done with a message."""


def of(ways: Sequence[Way], results: Results) -> Costs:
    """What was measured with one message at a time, without the floors themselves."""
    floors = {way.name: way.floor or ways[0].name for way in ways}

    def cost(name: str, phase: Phase) -> Cost:
        seen = results[1, phase]
        each, count = seen[name], len(seen[name].seconds)
        ratio = each.times(seen[floors[name]])
        return Cost(round(each.requests / count, 2), round(each.charge / count, 1), round(ratio, 2))

    return {name: {phase: cost(name, phase) for phase in Phase} for name in floors if name != floors[name]}


def write(costs: Costs) -> None:
    """Keep them, and put them into the tables."""
    plain = {name: {phase: asdict(cost) for phase, cost in phases.items()} for name, phases in costs.items()}
    NUMBERS.write_text(json.dumps(plain, indent=2) + "\n")
    for file, table in tables(costs):
        header = table.partition("\n")[0]
        text = file.read_text()
        file.write_text(re.sub(rf"^{re.escape(header)}\n(\|.*\n)+", table, text, flags=re.MULTILINE))


def read() -> Costs:
    """Those that were kept last."""
    kept = json.loads(NUMBERS.read_text())
    return {name: {Phase(phase): Cost(**cost) for phase, cost in phases.items()} for name, phases in kept.items()}


def tables(costs: Costs) -> Iterator[tuple[Path, str]]:
    """Each file with a table, and the table."""
    yield ROOT / "README.md", _table(costs, (Phase.NEW, Phase.REDELIVERED))
    yield ROOT / "bench/README.md", _table(costs, (Phase.HOT, Phase.COLD))


def _table(costs: Costs, phases: Sequence[Phase]) -> str:
    rows = [("for each message", *phases), ("---",) * (len(phases) + 1)]
    rows += [(name, *(_told(seen[phase]) for phase in phases)) for name, seen in costs.items()]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def _told(cost: Cost) -> str:
    requests = "1 request" if cost.requests == 1 else f"{cost.requests:g} requests"
    return f"{requests}, {cost.request_units:.0f} RU, {cost.times_floor:.2f} ×"
