"""Decides when a settled event, an operator's original or a cause in the audit trail may be purged.

Several apps can share a storage account, and each of them purges all of its tables. So a copy stores the retention of
its own app. It stores a period and not a time, because a release that does not know the column keeps it when it reopens
and settles an event again.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import timedelta

RETENTION_DAYS = "RetentionDays"
"""The column that says for how many days a settled event, an original or an audit row's causes are kept."""
_DAYS_WITHOUT_OWNER = 400


@dataclass(frozen=True, slots=True)
class CopyRetention:
    """How long one app keeps the copies of its messages."""

    days: int
    consumers: Collection[str]
    """The names of the app's consumers and `once` functions."""

    def columns(self, consumers: Iterable[str]) -> dict[str, int]:
        """Return what to store with a copy of these consumers' messages. Another app's retention is unknown."""
        return {RETENTION_DAYS: self.days} if self._has_all(consumers) else {}

    def fallback(self, consumers: Iterable[str | None]) -> timedelta:
        """Return how long this app leaves a copy that stores no retention. None stands for an unknown consumer."""
        return timedelta(days=self.days if self._has_all(consumers) else max(self.days, _DAYS_WITHOUT_OWNER))

    def _has_all(self, consumers: Iterable[str | None]) -> bool:
        return all(consumer in self.consumers for consumer in consumers)
