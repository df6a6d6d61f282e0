"""Markers that outlive every copy of a message."""

from collections.abc import Iterator
from functools import partial

from ...app import Declared, Service
from ...idempotency import RetentionWindow
from ..prediction import retention_of
from .checks import Check, CheckFailed, Role


def outlives(declared: Declared, covered: RetentionWindow) -> Iterator[Check]:
    """Nothing for a consumer whose markers stay, or that has none."""
    if kept := retention_of(declared.consumer):
        text = f"markers of {declared.consumer.name} live {kept.days} days: longer than any copy of a message"
        yield Check(
            text, Role(Service.COSMOS, ""), partial(_is_longer, kept >= covered.duration, covered.duration.days)
        )


async def _is_longer(so: bool, days: int) -> None:
    if not so:
        raise CheckFailed(f"A copy can arrive after {days} days. Increase the retention, or leave it to the topology.")
