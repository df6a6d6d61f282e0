"""What became of the messages that were read."""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Self

from ...idempotency import Busy, Duplicate, Outcome, Processed, Reason, Rejected, Stale


@dataclass(slots=True)
class Report:
    """Counts of messages; of files where it says so."""

    processed: int = 0
    """Were missing, and are done now."""
    missing: int = 0
    """Are not done; only looked for, as asked."""
    duplicates: int = 0
    """Were done before, with the same content."""
    stale: int = 0
    """Overtaken by a later message."""
    busy: int = 0
    """Another worker is at them; whoever wants to know how it ended reads them again."""
    mismatches: int = 0
    """Were done before under the same id and with other content."""
    rejected: dict[str, int] = field(default_factory=dict)
    """Can never succeed, for any other reason, by reason."""
    too_old: int = 0
    """Left out: their markers may have expired."""
    unreadable: int = 0
    """Entries that are no message."""
    damaged: int = 0
    """Files that end before their end."""

    @classmethod
    def from_json(cls, members: Mapping[str, Any]) -> Self:
        """What `asdict` wrote."""
        return cls(**members)

    def count(self, outcome: Outcome, *, dry_run: bool) -> None:
        """Count a message that ended so."""
        match outcome:
            case Processed():
                self.processed += 1
            case Duplicate():
                self.duplicates += 1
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
        """Count what another one counted."""
        for name, value in asdict(other).items():
            if name == "rejected":
                self.rejected = dict(Counter(self.rejected) + Counter(value))
            else:
                setattr(self, name, getattr(self, name) + value)

    @property
    def read(self) -> int:
        """Messages in all."""
        ended = self.processed + self.missing + self.duplicates + self.stale + self.busy + self.mismatches
        return ended + sum(self.rejected.values()) + self.too_old

    @property
    def is_clean(self) -> bool:
        """Whether nothing is left for anybody to do."""
        left = self.missing + self.busy + self.mismatches + sum(self.rejected.values())
        return not (left + self.too_old + self.unreadable + self.damaged)

    def __str__(self) -> str:
        return json.dumps({"read": self.read, **asdict(self)}, indent=2)
