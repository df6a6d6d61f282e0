"""Test an app in memory: `Harness` runs scenarios, and `verify` searches for a schedule that breaks a handler."""

from .effects import EffectCall
from .harness import Harness
from .messages import Message, PublishedMessage, RejectedMessage, Request, Response, Tick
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
