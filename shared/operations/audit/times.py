"""Describes which scheduled times an action on a timer has changed, so that a search for any of them finds it."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Self


@dataclass(frozen=True, slots=True)
class Times:
    """One timer's scheduled times from `first` to `last`, inclusive."""

    timer: str
    partition: str | None
    """None stands for all partitions, and an empty string for a timer without `for_each=`."""
    first: datetime
    last: datetime

    def includes(self, id: str) -> bool:
        """Whether `id` names the step of one of these times."""
        step = step_in(id)
        if step is None:
            return False
        due, partition = step
        is_in_partition = bool(partition) if self.partition is None else partition == self.partition
        return is_in_partition and self.first <= due <= self.last

    def to_json(self) -> dict[str, Any]:
        limits = {"first": self.first.isoformat(), "last": self.last.isoformat()}
        return {"timer": self.timer, "partition": self.partition, **limits}

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        first, last = (datetime.fromisoformat(fields[name]) for name in ("first", "last"))
        return cls(fields["timer"], fields["partition"], first, last)


def step_in(id: str) -> tuple[datetime, str] | None:
    """Return the time and the partition, if `id` is `TIME` or `TIME/PARTITION`, and the time has `Z` or an offset."""
    time, _, partition = id.partition("/")
    try:
        due = datetime.fromisoformat(time)
        return (due.astimezone(UTC), partition) if due.tzinfo else None
    except (ValueError, OverflowError):
        return None
