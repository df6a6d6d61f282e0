"""Runs an app in memory for tests. `Harness` runs scenarios; `verify` finds races and faults that break a handler."""

from .harness import Harness
from .messages import EffectCall, Message, PublishedMessage, RejectedMessage, Request, Response, Tick
from .verification import Verification, verify

__all__ = [
    "EffectCall",
    "Harness",
    "Message",
    "PublishedMessage",
    "RejectedMessage",
    "Request",
    "Response",
    "Tick",
    "Verification",
    "verify",
]
