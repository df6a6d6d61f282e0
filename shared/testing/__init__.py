"""Runs an app in memory for tests. `Harness` runs scenarios; `verify` finds races and faults that break a handler.

`harness` and `verifier` both run the app on `fakes`. Below that are the records that all three share: `report`, then
`calls` and `comparison`, and then `messages`.
"""

from .harness import Harness
from .messages import EffectCall, Message, PublishedMessage, RejectedMessage, Request, Response, Tick, UnfinishedStep
from .report import LikelyMistakeWarning
from .verifier.invariant import Invariant, Run
from .verifier.verification import Verification, verify

__all__ = [
    "EffectCall",
    "Harness",
    "Invariant",
    "LikelyMistakeWarning",
    "Message",
    "PublishedMessage",
    "RejectedMessage",
    "Request",
    "Response",
    "Run",
    "Tick",
    "UnfinishedStep",
    "Verification",
    "verify",
]
