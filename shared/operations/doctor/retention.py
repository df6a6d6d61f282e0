"""Checks that deduplication markers are kept for as long as a duplicate of their message can arrive."""

from collections.abc import Iterator
from functools import partial

from ...app import Declared, Service
from ...idempotency import RetentionWindow
from ..failed_messages.prediction import retention_of
from .checks import Check, CheckFailed, Role


def outlives(declared: Declared, covered: RetentionWindow) -> Iterator[Check]:
    """Yield a check that the consumer's marker TTL is at least `covered`, the period in which duplicates can arrive.

    Yields nothing if the consumer has no markers or they never expire.
    """
    if kept := retention_of(declared.consumer):
        text = f"markers of {declared.consumer.name} live {kept.days} days: longer than any copy of a message"
        yield Check(
            text, Role(Service.COSMOS, ""), partial(_check_retention, kept >= covered.duration, covered.duration.days)
        )


async def _check_retention(is_enough: bool, days: int) -> None:
    if not is_enough:
        raise CheckFailed(f"A copy can arrive after {days} days. Increase the retention, or leave it to the topology.")
