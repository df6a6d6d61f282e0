"""Counts the outcomes of a replay and collects its failures."""

from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from ...idempotency import Busy, Duplicate, Ignored, Outcome, Processed, Reason, Rejected, Stale

_MAX_ID = 1_024
_LISTED = 20
"""The most failures listed per reason, so that a frequent reason does not hide a rare one."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Describes a message or file that could not be replayed, and why."""

    file: str
    line: int | None
    message_id: str | None
    reason: str
    cause: str

    def __str__(self) -> str:
        place = f"{self.file}:{self.line}" if self.line else self.file
        message = f" (message {self.message_id})" if self.message_id else ""
        return f"{place}: {self.reason}{message}: {self.cause}"


@dataclass(frozen=True, slots=True)
class Skipped:
    """The result of a message that was not processed, because its marker may have expired."""

    cause: str
    is_old: bool
    """False if its age is unknown."""
    has_expired: bool
    """Whether it is old, and no entity keeps its marker. Such a marker is not looked for."""


class Failures:
    """Collects failures for display, keeping only the first few for each reason."""

    def __init__(self) -> None:
        self.listed: list[Failure] = []
        self._counts = Counter[str]()

    def add(self, failure: Failure) -> None:
        self._counts[failure.reason] += 1
        if self._counts[failure.reason] <= _LISTED:
            self.listed.append(replace(failure, message_id=failure.message_id and failure.message_id[:_MAX_ID]))

    @property
    def omitted(self) -> int:
        return self._counts.total() - len(self.listed)


@dataclass(slots=True)
class Report:
    """The totals of a replay. Each field counts messages, except `unreadable` and `damaged`."""

    processed: int = 0
    missing: int = 0
    """In a dry run, the messages that have no deduplication marker, and that a real replay would therefore process."""
    duplicates: int = 0
    stale: int = 0
    """Messages that were skipped because a later message for the same entity had already been processed."""
    busy: int = 0
    """Messages that another worker was processing."""
    mismatches: int = 0
    """Messages whose id was already processed with different content."""
    rejected: dict[str, int] = field(default_factory=dict)
    """The number of rejected messages for each reason, except those counted in `mismatches`."""
    failed: int = 0
    """Messages that failed because of an exception or an outage."""
    too_old: int = 0
    """Messages that were skipped because they are old or have no time, so that their markers may have expired."""
    unreadable: int = 0
    """Entries in the input files that could not be parsed as messages."""
    damaged: int = 0
    """Files that could not be read to the end."""
    ignored: int = 0
    """Messages of a type that the consumer does not want, and copies that were resubmitted for another consumer."""

    def count(self, outcome: Outcome | BaseException | Skipped, *, dry_run: bool) -> None:
        match outcome:
            case Skipped():
                self.too_old += 1
            case BaseException():
                self.failed += 1
            case Processed():
                self.processed += 1
            case Duplicate():
                self.duplicates += 1
            case Ignored():
                self.ignored += 1
            case Stale() if dry_run:
                self.missing += 1
            case Stale():
                self.stale += 1
            case Busy():
                self.busy += 1
            case Rejected(reason=Reason.FINGERPRINT_MISMATCH):
                self.mismatches += 1
            case Rejected(reason=reason):
                self.rejected[str(reason)] = self.rejected.get(str(reason), 0) + 1

    def add(self, other: "Report") -> None:
        """Add another report's counts to this one."""
        for name, value in asdict(other).items():
            if name == "rejected":
                self.rejected = dict(Counter(self.rejected) + Counter(value))
            else:
                setattr(self, name, getattr(self, name) + value)

    @property
    def read(self) -> int:
        """The total number of messages."""
        ended = self.processed + self.missing + self.duplicates + self.stale + self.busy + self.mismatches
        return ended + self.failed + sum(self.rejected.values()) + self.too_old + self.ignored

    @property
    def is_clean(self) -> bool:
        """Whether no message or file needs attention."""
        left = self.missing + self.busy + self.mismatches + sum(self.rejected.values())
        return not (left + self.failed + self.too_old + self.unreadable + self.damaged)

    def to_json(self) -> dict[str, Any]:
        return {"read": self.read, **asdict(self)}
