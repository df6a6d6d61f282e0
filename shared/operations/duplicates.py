"""Deliveries that were duplicates. They change nothing in the database: the app's telemetry alone knows them."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from ..idempotency import Marker
from .insights import NoTelemetry, ask
from .services import Services

_KEY = re.compile(r"[0-9a-f]{40}")
"""Nothing else becomes part of a query."""
_CLOCKS_DIFFER = timedelta(minutes=1)
"""By so much at most, those of two instances: one writes a marker, another sees the duplicate."""


async def duplicates(services: Services) -> Mapping[str, str]:
    """For each consumer, which part of its deliveries of the last minutes were duplicates, or why nobody can say."""
    try:
        rows = await ask(services, "duplicates")
    except NoTelemetry as why:
        return dict.fromkeys(services.consumers, str(why))
    shares = {row["consumer"]: row["duplicates"] / row["deliveries"] for row in rows if row["deliveries"]}
    return {name: f"{shares[name]:.1%}" if name in shares else "no deliveries" for name in services.consumers}


@dataclass(frozen=True, slots=True)
class Duplicate:
    """A delivery that found its message done."""

    at: datetime
    """When it ended."""
    marker: Marker
    """What it found."""
    delivery_attempt: int
    """The broker's delivery count."""
    attempt_id: str
    """Log lines and spans of this delivery have it, too."""


async def duplicate_deliveries(services: Services, markers: Sequence[Marker]) -> Sequence[Duplicate]:
    """All later deliveries of the messages that left these markers. Raises `NoTelemetry`."""
    known = {marker.key: marker for marker in markers if _KEY.fullmatch(marker.key)}
    if not known:
        return []
    since = min(marker.processed_at for marker in known.values()).astimezone(UTC) - _CLOCKS_DIFFER
    given = f"let since = datetime({since:%Y-%m-%dT%H:%M:%SZ});\nlet keys = dynamic({json.dumps(sorted(known))});\n"
    return [
        Duplicate(datetime.fromisoformat(row["timestamp"]), known[row["key"]], row["attempt"], row["attemptId"])
        for row in await ask(services, "came-again", given)
    ]
