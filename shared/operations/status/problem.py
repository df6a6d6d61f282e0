"""Defines an entry of `status` that describes a consumer as it is now, and not a stored message."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from ..next_steps import Step

LIVE = "status"
"""The `command` of a failing or stalled consumer, which no other command lists."""


@dataclass(frozen=True, slots=True)
class Problem:
    owner: str
    reason: str
    count: int
    since: datetime
    description: str
    next_step: Step
    message_id: str = ""
    members: Sequence[str] = ()
    """The key of each failing message, or its id if no key is known. With `identity=`, only keys match its claim."""
    command: str = LIVE
    """The name of the command that lists the affected items."""
