"""Defines the errors of a command that could not lock a failed message, or that lost its lock."""

from collections.abc import Mapping

from ...audit.trail import DISCARDED
from ...errors import ServiceUnavailable
from ...text import first_names


class NotOpened(ServiceUnavailable):
    """Raised by `FailedMessages.open` with `lock=True`, after it has yielded all other messages."""

    def __init__(self, reasons: Mapping[str, str]) -> None:
        first = next(iter(reasons))
        super().__init__(f"{first_names(reasons, 1)} could not be locked. {reasons[first]}")
        self.reasons = reasons
        """The cause and the next step for each message, by its name."""


def lock_lost(name: str, state: str) -> ServiceUnavailable:
    """Build the error for a message whose lock expired before the command could give it this state."""
    if state == DISCARDED:
        outcome = "was not discarded, because its lock expired. Another command may have resubmitted it"
    else:
        outcome = "was resubmitted or processed, but its lock expired. A discard by another command does not undo that"
    return ServiceUnavailable(f"{name} {outcome}. Check its history.")
