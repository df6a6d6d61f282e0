"""Computes from the broker's limits how long a marker must be kept to outlast every redelivery."""

from dataclasses import dataclass
from datetime import timedelta
from math import ceil

_MAX_SECONDS = 2**31 - 1
"""The maximum TTL of a Cosmos DB item (Microsoft Learn, "Time to Live (TTL) in Azure Cosmos DB")."""


@dataclass(frozen=True, slots=True)
class RetentionWindow:
    """How long a marker is kept after its commit. A copy that arrives later is processed again."""

    seconds: int
    """The length in whole seconds, from 1 to 2,147,483,647."""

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
        """Return the retention for a queue: a message's lifetime, `resubmission_allowance`, and a second lifetime.

        A lifetime is the longest of the lock duration times the maximum delivery count, the time to live, and the
        duplicate detection window. If the allowance is zero, the retention is one lifetime.
        """
        lifetime = max(lock_duration * max_deliveries, message_ttl, duplicate_detection_window)
        return cls._covering_two_lifetimes(lifetime, resubmission_allowance)

    @classmethod
    def covering_stream(cls, *, event_retention: timedelta, resubmission_allowance: timedelta) -> "RetentionWindow":
        """Return the retention for a stream: twice its event retention, plus `resubmission_allowance`.

        If the allowance is zero, the result is the event retention itself.
        """
        return cls._covering_two_lifetimes(event_retention, resubmission_allowance)

    @classmethod
    def _covering_two_lifetimes(cls, lifetime: timedelta, resubmission_allowance: timedelta) -> "RetentionWindow":
        whole = lifetime + resubmission_allowance + lifetime if resubmission_allowance else lifetime
        return cls(ceil(whole.total_seconds()))

    @property
    def duration(self) -> timedelta:
        return timedelta(seconds=self.seconds)
