"""Finds duplicate deliveries in Application Insights. They leave no trace in the database, so it is not searched."""

import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from ...idempotency import Marker
from ..environment.insights import NoTelemetry, ask
from ..environment.services import Services
from ..errors import Gaps
from ..message_ids import KEY
from .timeline import Event

_MAX_CLOCK_SKEW = timedelta(minutes=1)
"""The allowed clock skew between the instance that wrote a marker and the instance that logged the duplicate."""


async def duplicates(services: Services) -> Mapping[str, str]:
    """Return, for each consumer, the percentage of deliveries in the last 15 minutes that were duplicates, as text.

    If the percentage is unknown, the text gives the reason.
    """
    names = [*services.consumers, *services.once_functions]
    try:
        rows = await ask(services, "duplicates")
    except NoTelemetry as why:
        return dict.fromkeys(names, str(why))
    shares = {row["consumer"]: row["duplicates"] / row["deliveries"] for row in rows if row["deliveries"]}
    return {name: f"{shares[name]:.1%}" if name in shares else "no deliveries" for name in names}


async def duplicate_deliveries(services: Services, markers: Sequence[Marker], gaps: Gaps) -> list[Event]:
    """Return an event for each logged duplicate of the messages that these deduplication markers record.

    If Application Insights cannot be queried, that is noted in `gaps`.
    """
    # Only well-formed keys are inserted into the query, which prevents KQL injection.
    known = {marker.key: marker for marker in markers if KEY.fullmatch(marker.key)}
    if not known:
        return []
    since = min(marker.processed_at for marker in known.values()).astimezone(UTC) - _MAX_CLOCK_SKEW
    given = f"let since = datetime({since:%Y-%m-%dT%H:%M:%SZ});\nlet keys = dynamic({json.dumps(sorted(known))});\n"
    try:
        rows = await ask(services, "came-again", given)
    except NoTelemetry as why:
        gaps.note(f"Duplicate deliveries are not shown (Application Insights: {why}).")
        return []
    return [_event(row, known[row["key"]]) for row in rows]


def _event(row: Mapping[str, Any], marker: Marker) -> Event:
    return Event(
        datetime.fromisoformat(row["timestamp"]),
        marker.consumer,
        "duplicate delivery",
        f"changed nothing: delivery {row['attempt']}, attempt {row['attemptId']}, key {marker.key}",
        marker.message_id,
        summary=f"changed nothing: message {marker.message_id}, delivery {row['attempt']}",
    )
