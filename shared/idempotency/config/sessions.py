"""Declares how a session is kept in order. `ordering/sessions.py` keeps it."""

from dataclasses import dataclass
from enum import StrEnum


class AfterRejection(StrEnum):
    """What happens to a session's later messages after one is rejected."""

    STOP = "stop"
    """Later messages are rejected as `Blocked`, and must be resubmitted in order after the rejected message.

    This costs each message one read, and up to two more operations in its commit. If the session id is not the
    partition key value, it can cost more requests.
    """
    GO_ON = "go on"
    """Later messages are processed. The library records and reports that the session skipped a message."""


@dataclass(frozen=True, slots=True)
class SessionSettings:
    """The settings for processing a session in order. The broker must deliver one message of a session at a time."""

    max_deliveries: int
    """The entity's `MaxDeliveryCount`. A failing last delivery is rejected, so that the gap is recorded."""
    after_rejection: AfterRejection = AfterRejection.STOP
    """What happens to later messages after one is rejected."""
