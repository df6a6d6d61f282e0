"""How long markers live: later than any redelivery, computed from the broker's own limits, never guessed."""

from dataclasses import dataclass
from datetime import timedelta
from math import ceil

_MAX_SECONDS = 2**31 - 1
"""The largest time to live a Cosmos DB item may carry (Microsoft Learn, "Time to Live (TTL) in Azure Cosmos DB")."""


@dataclass(frozen=True, slots=True)
class RetentionWindow:
    """How long a marker is kept after its commit. Later copies are processed again."""

    seconds: int
    """Whole seconds, from 1 to 2,147,483,647."""

    def __post_init__(self) -> None:
        if type(self.seconds) is not int or not 1 <= self.seconds <= _MAX_SECONDS:
            raise ValueError(f"A retention window must be 1 to {_MAX_SECONDS} whole seconds, not {self.seconds!r}.")

    @classmethod
    def covering(
        cls,
        *,
        lock_duration: timedelta,
        max_deliveries: int,
        message_ttl: timedelta,
        duplicate_detection_window: timedelta,
        resubmission_allowance: timedelta,
    ) -> "RetentionWindow":
        """The retention for a queue: a message's lifetime, `resubmission_allowance`, and a second lifetime.

        A lifetime is the longest of the lock duration times the maximum delivery count, the time to live, and the
        duplicate detection window.
        """
        life = max(lock_duration * max_deliveries, message_ttl, duplicate_detection_window)
        return cls._covering_two_lives(life, resubmission_allowance)

    @classmethod
    def covering_stream(cls, *, event_retention: timedelta, resubmission_allowance: timedelta) -> "RetentionWindow":
        """The retention for a stream: its event retention twice, plus `resubmission_allowance`."""
        return cls._covering_two_lives(event_retention, resubmission_allowance)

    @classmethod
    def _covering_two_lives(cls, life: timedelta, resubmission_allowance: timedelta) -> "RetentionWindow":
        whole = life + resubmission_allowance + life if resubmission_allowance else life
        return cls(ceil(whole.total_seconds()))

    @property
    def duration(self) -> timedelta:
        return timedelta(seconds=self.seconds)
