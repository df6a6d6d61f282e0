"""Decides what a request to a route with `identity=` gets if its marker belongs to another try.

A claim whose calls were all declined or not performed protects nothing, so a customer's second card may take it over.
Only a client corrects a request. From a broker, other content under one id is a producer's mistake, and is rejected.

The first row that fits decides:

| The marker                                                | The request                                           |
|-----------------------------------------------------------|-------------------------------------------------------|
| records this try's decline                                | gets that decline again, also after the commit.       |
| has this content, unless it was declined with another key | is a retry or a second tap, as on any route.          |
| has committed without a call                              | has reused an id, as on any route.                    |
| has committed                                             | gets `AlreadyExists`.                                 |
| was closed by an operator                                 | gets the refusal that says so.                        |
| is live, or has only calls that are still to be looked up | gets `Contended`.                                     |
| has a completed call, or needs an operator                | gets `Blocked`, which asks for the earlier request.   |
| has only calls that were declined or not performed        | takes the claim over, under its ETag, as the next try.|
"""

import hashlib
from dataclasses import dataclass, replace
from datetime import datetime

from ..errors import AlreadyExists, Blocked, Contended, Rejection
from ..keys.fingerprint import Fingerprint
from .marker import Marker


@dataclass(frozen=True, slots=True)
class Try:
    """One request among those that share an identity."""

    request: str
    """The digest of its `Idempotency-Key`, which may be missing."""
    content: Fingerprint

    @classmethod
    def of(cls, idempotency_key: str | None, content: Fingerprint) -> "Try":
        return cls(_digest(idempotency_key or ""), content)

    def earlier_decline(self, marker: Marker) -> Rejection | None:
        """Return this try's answer if it is among the marker's predecessors. An unknown key may have been this one."""
        tries = marker.tries
        return tries.decline_of(_name(self.content, self.request)) or tries.decline_of(_name(self.content, None))

    def follows(self, marker: Marker, *, has_same_content: bool) -> bool:
        """Return whether the marker belongs to another try, and is not to be judged as on any route."""
        if has_same_content:
            return marker.has_providers_refusal and marker.tries.request not in (self.request, None)
        return marker.claim is not None or bool(marker.effects)


def require_ended(marker: Marker, passed: datetime) -> None:
    """Raise unless the marker's try has ended, and none of its calls can have happened."""
    claim = marker.claim
    if claim is None:
        raise AlreadyExists(f"Another request has completed {marker.message_id}.")
    if claim.closed and claim.refusal:
        raise claim.refusal

    calls = [record for record in marker.effects.values() if record.must_be_accounted_for]
    awaits_look_up = calls and not claim.refusal and all(call.in_doubt for call in calls)
    if claim.is_live(passed) or awaits_look_up:
        raise Contended("Another request with this identity is in progress, or its call is still to be looked up.")
    if calls:
        raise Blocked(f"Another request for {marker.message_id} may have made a call, and has not committed.")


def left_by(marker: Marker) -> Marker:
    """Return what the next try continues from: the claim of a try that has ended, without its calls."""
    name = _name(marker.selected_fingerprint or marker.fingerprint, marker.tries.request)
    return replace(marker, effects={}, tries=marker.tries.ended(name, marker.claim.refusal if marker.claim else None))


def _name(content: Fingerprint, request: str | None) -> str:
    return _digest(f"{content} {request or ''}")


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:20]
