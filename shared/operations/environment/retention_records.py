"""Remembers in topology.json that markers were once kept for less time than they are now.

A marker keeps the retention with which it was written. After the retention is raised, a message can therefore be
younger than the retention and still have lost its marker. The commands judge a message's age by the shortest retention
that its consumer has had, until the user deletes `earlier` from the record. The record has no date, because `topology`
cannot know when each environment is deployed.

A consumer whose keys are recorded, and which has no record here, has had the default retention.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, ClassVar

from pydantic import ConfigDict, TypeAdapter, ValidationError

from ...app import Runtime
from ...app.declarations.declarations import Declarations, Trigger
from ...app.topology.limits import Duration
from ...app.wiring.consumers import DEFAULT_RETENTION
from ...idempotency import EntityAsMarker, InboxMarker
from ..errors import InvalidRequest

RETENTION = "markerRetention"
_DEFAULT = DEFAULT_RETENTION.duration
_NEVER_SENT_AGAIN = (Trigger.HTTP, Trigger.TIMER)


@dataclass(frozen=True, slots=True)
class _Record:
    __pydantic_config__: ClassVar[ConfigDict] = ConfigDict(extra="forbid")

    current: Duration = _DEFAULT
    earlier: Duration | None = None

    @property
    def shortest(self) -> timedelta:
        return self.current if self.earlier is None else min(self.current, self.earlier)


_RECORDS = TypeAdapter(dict[str, _Record])


def shortest_retentions(deployment: Mapping[str, Any]) -> dict[str, timedelta]:
    """Return the shortest recorded retention of each consumer and `once` function that topology.json knows.

    A damaged record must not stop a repair, so it makes every message count as old.
    """
    try:
        return {name: record.shortest for name, record in _records_in(deployment).items()}
    except InvalidRequest:
        return dict.fromkeys(_known_names(deployment), timedelta())


def record_retentions(deployment: dict[str, Any], declarations: Declarations, written: Mapping[str, Any]) -> list[str]:
    """Put the retentions into `deployment`, and describe what differs from `written`. Raises `InvalidRequest`."""
    before = _records_in(written)
    records, changes = {}, []

    for name, current in _current_retentions(declarations).items():
        shortest = before[name].shortest if name in before else current
        record = _Record(current=current, earlier=shortest if shortest < current else None)
        if record != _Record():
            records[name] = record
        if record != before.get(name, _Record()):
            changes.append(f"record the marker retention of {name}")

    if records:
        deployment[RETENTION] = _RECORDS.dump_python(records, mode="json", exclude_none=True)
    else:
        deployment.pop(RETENTION, None)
    return changes


def _records_in(deployment: Mapping[str, Any]) -> dict[str, _Record]:
    try:
        records = _RECORDS.validate_python(deployment.get(RETENTION, {}))
    except ValidationError as error:
        first = error.errors()[0]
        place = ".".join(map(str, ("deployment", RETENTION, *first["loc"])))
        raise InvalidRequest(f"{place} in topology.json is invalid: {first['msg']}. Restore it.") from error
    return dict.fromkeys(_known_names(deployment), _Record()) | records


def _known_names(deployment: Mapping[str, Any]) -> list[str]:
    keys = deployment.get("keys")
    return list(keys) if isinstance(keys, dict) else []


def _current_retentions(declarations: Declarations) -> dict[str, timedelta]:
    retentions = {name: function.declaration.retention_window.duration for name, function in declarations.once.items()}

    for name, declared in Runtime(declarations, {}).consumers.items():
        if declarations.consumers[name].trigger in _NEVER_SENT_AGAIN:
            continue
        placement = declared.consumer.placement
        if isinstance(placement, InboxMarker | EntityAsMarker) and placement.retention:
            retentions[name] = placement.retention.duration
    return retentions
