"""Test an app in memory: `Harness` runs scenarios, and `verify` searches for a schedule that breaks a handler."""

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
