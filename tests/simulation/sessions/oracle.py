"""What the producers sent, and the sequential rule by which it must be applied."""

import json
from dataclasses import dataclass, field

from ..generated.oracle import Violation


@dataclass
class Step:
    """One message of a session, or one event of a batch."""

    session: str
    number: int
    fault: str | None = None
    sent_as: tuple = ()
    """The id, body, properties and content type of the message that carried it."""
    is_alone: bool = True
    """Whether it was sent once, and not in a batch."""
    is_applied: bool = False
    is_discarded: bool = False
    given_up_as: str | None = None
    calls: set[str] = field(default_factory=set)
    """The idempotency keys of its external calls."""

    @property
    def body(self):
        return json.dumps({"number": self.number}).encode()

    @property
    def is_given_up(self):
        return self.given_up_as is not None

    @property
    def is_due(self):
        return not (self.is_applied or self.is_given_up or self.fault == "unwanted")


def require(condition, violation):
    if not condition:
        raise Violation(violation)


def check_turn(steps, step):
    """Raise `Violation` unless `step` is the next that its session may apply or call the provider for."""
    require(not step.is_applied, f"applied twice: {step}")
    require(not step.is_given_up, f"applied although it was given up: {step}")
    earlier = [each.number for each in steps[: step.number] if each.is_due]
    require(not earlier, f"out of order: {step} before {earlier}")


def check_end(steps, *, has_effects):
    for step in steps:
        require(not step.is_due, f"lost: {step}")
        require(len(step.calls) == (has_effects and step.is_applied), f"wrong external calls: {step}")
