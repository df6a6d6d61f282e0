"""What a marker says as long as the work is begun and not done: by whom, for how long, and how far its effects are."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any

from ..errors import Reason, Rejection, Unaccounted, Uncertain, rejection_of
from ..outcome import Json

CLAIMED_UNTIL = "claimedUntil"
"""Beside the marker in its document, in seconds since 1970, UTC: there only while it is a claim, so that its index is
small."""


class StepState(StrEnum):
    """What is known about one external call."""

    IN_DOUBT = "in-doubt"
    DONE = "done"
    REFUSED = "refused"
    INVALID_RESULT = "invalid-result"


@dataclass(frozen=True, slots=True, kw_only=True)
class EffectRecord:
    """The recorded state of one step of a message."""

    begun_at: datetime
    """When the call was first claimed, UTC."""
    done: bool = False
    """Whether the call is known to have happened."""
    result: Json = field(default=None, repr=False)
    """What the call returned."""
    item: str | None = None
    """The `key` that the handler passed to `work.effect`."""
    refusal: Rejection | None = None
    """The provider's final refusal."""
    invalid: str | None = None
    """Why the result of a completed call could not be stored. `result` then holds the start of its `repr`."""
    resolved: bool = False
    """Whether an operator, not the provider, said that the call happened."""

    @property
    def in_doubt(self) -> bool:
        """Whether the call may or may not have happened."""
        return not self.done and self.refusal is None

    @property
    def state(self) -> StepState:
        """The state that operators see."""
        if self.done:
            return StepState.INVALID_RESULT if self.invalid else StepState.DONE
        return StepState.REFUSED if self.refusal else StepState.IN_DOUBT

    def to_json(self) -> dict[str, Any]:
        """As stored. Only a usable result is stored as `result`, so a reader of schema 2 takes the rest as in doubt."""
        optional = {
            "item": self.item,
            "refusal": _refusal_to_json(self.refusal),
            "invalid": self.invalid and {"cause": self.invalid, "repr": self.result},
            "resolved": self.resolved,
        }
        stored = {"begunAt": self.begun_at.isoformat(), **{name: value for name, value in optional.items() if value}}
        return {**stored, "result": self.result} if self.state is StepState.DONE else stored

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> "EffectRecord":
        """Raises `KeyError`, `TypeError` or `ValueError` for what `to_json` has not written."""
        begun_at, invalid = datetime.fromisoformat(stored["begunAt"]), stored.get("invalid")
        return cls(
            begun_at=begun_at,
            done="result" in stored or bool(invalid),
            result=invalid["repr"] if invalid else stored.get("result"),
            item=stored.get("item"),
            refusal=_refusal_from_json(stored.get("refusal")),
            invalid=invalid["cause"] if invalid else None,
            resolved=stored.get("resolved", False),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """Somebody works on a message, or has stopped in the middle of it."""

    until: datetime
    """The work may go on so long, UTC; whoever has neither renewed nor confirmed it by then has stopped."""
    released: bool = False
    """Whether its owner has given it up before that."""
    refusal: Rejection | None = None
    """Why the message is refused for good, or waits for a person; None while it can go on."""
    closed: bool = False
    """Whether the message ended without any call having happened, or an operator has dealt with its calls."""

    @property
    def is_final(self) -> bool:
        """Whether the message has ended and needs no operator."""
        return self.closed or (self.refusal is not None and not isinstance(self.refusal, Uncertain | Unaccounted))

    def is_live(self, passed: datetime) -> bool:
        """Whether its owner may still be at work. `passed`: a moment that lies behind on every worker's clock."""
        return not self.released and passed < self.until

    def to_json(self) -> dict[str, Any]:
        """As stored."""
        stored = {"until": self.until.isoformat(), "released": self.released, "refusal": _refusal_to_json(self.refusal)}
        return {**stored, "closed": True} if self.closed else stored

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> "Claim":
        """Raises `KeyError`, `TypeError` or `ValueError` for what `to_json` has not written."""
        return cls(
            until=datetime.fromisoformat(stored["until"]),
            released=stored["released"],
            refusal=_refusal_from_json(stored["refusal"]),
            closed=stored.get("closed", False),
        )


def _refusal_to_json(refusal: Rejection | None) -> dict[str, str] | None:
    return {"reason": refusal.reason.value, "description": refusal.description} if refusal else None


def _refusal_from_json(stored: Mapping[str, str] | None) -> Rejection | None:
    return rejection_of(Reason(stored["reason"]), stored["description"]) if stored else None
