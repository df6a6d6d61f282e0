"""Records the tries of a request whose route has `identity=`, as when a customer offers one card after another.

The identity names the payment, and the `Idempotency-Key` together with the content names one try. All tries share one
marker, so at most one of them commits. Each try has its own idempotency keys for its calls, because a provider repeats
its first answer to a key. `markers/succession.py` decides when the next try may begin.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ..diagnostics.description import LONGEST_DESCRIPTION
from ..errors import Rejection
from .claims import refusal_from_json, refusal_to_json

_REMEMBERED_DECLINES = 50
"""A copy of an older declined try counts as a new one."""
_SEPARATOR = "+"


@dataclass(frozen=True, slots=True)
class Tries:
    """What a marker knows about its own try, and about those before it."""

    request: str | None = None
    """In a claim, the digest of the try's `Idempotency-Key`. Releases up to 0.16.0 did not store it."""
    predecessors: int = 0
    declined: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The stored refusals of the predecessors that were declined, oldest first, by the name of the try."""

    def calls_key(self, key: str) -> str:
        """Return what stands for the message's key in the idempotency keys of this try's calls."""
        return f"{key}{_SEPARATOR}{self.predecessors}" if self.predecessors else key

    def decline_of(self, name: str) -> Rejection | None:
        return refusal_from_json(self.declined.get(name))

    def ended(self, name: str, refusal: Rejection | None) -> "Tries":
        """Return the record that the next try starts from. `name` and `refusal` are those of the try that has ended."""
        declined = list(self.declined.items())
        if stored := refusal_to_json(refusal):
            declined.append((name, stored | {"description": str(stored["description"])[:LONGEST_DESCRIPTION]}))
        return Tries(None, self.predecessors + 1, dict(declined[-_REMEMBERED_DECLINES:]))

    def to_json(self, key: str, *, is_claim: bool) -> dict[str, Any]:
        """Return the marker's field `key`, and the fields that record the tries.

        A claim's `key` has the try's number. Release 0.16.0 then lists and looks up its calls under their own
        idempotency keys, but never continues it, because the key seems to be another message's.
        """
        stored: dict[str, Any] = {"key": self.calls_key(key) if is_claim else key}
        if is_claim and self.request:
            stored["request"] = self.request
        if self.predecessors:
            stored["predecessors"] = self.predecessors
        if self.declined:
            stored["declined"] = [[name, refusal] for name, refusal in self.declined.items()]
        return stored


FIRST_TRY = Tries()


def key_and_tries(stored: Mapping[str, Any]) -> tuple[str, Tries]:
    """Read what `Tries.to_json` has put into a marker. A claim that release 0.16.0 has rewritten keeps only `key`."""
    key, _, number = stored["key"].partition(_SEPARATOR)
    predecessors = int(number or stored.get("predecessors", 0))
    return key, Tries(stored.get("request"), predecessors, dict(stored.get("declined", ())))
