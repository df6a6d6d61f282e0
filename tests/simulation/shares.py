"""How the schedules of one search are shared out, and what they have to reach."""

from collections import Counter
from collections.abc import Sequence

from .outbox import FAULTS as OUTBOX_FAULTS
from .plan import CONTENDED

SHARES = {
    "inbox": 3, "entity": 3, "batches": 3, "entity batches": 3, "consumers": 3,
    "windows": 1, "outbox": 1, "immediate": 1, "effects": 2, "order": 1,
    "turns": 1, "batch turns": 1, "releases": 1,
}  # fmt: skip
"""Of every 24 schedules, by family: those whose runs are long have fewer."""
_AT_LEAST = 2
"""How often each of these has to occur in 1,000 schedules of a family."""
_ALWAYS = (
    "fault: throttled", "fault: answer lost", "fault: request lost", "fault: commit lands late", "fault: stale reads",
    "fault: crash before", "fault: crash in the commit, which lands late", "fault: crash after the commit",
    "fault: crash before the settlement", "fault: settlement lost", "fault: lock lost", "read: stale",
    "commit: conflict", "commit: landed late", "cache: recalled", "cache: evicted",
    "did: write", "did: put", "did: remove", "did: pass",
    "end: Processed", "end: Duplicate", "end: Stale", "end: FingerprintMismatch", "end: Refused",
    "end: Malformed", "end: Failed", "end: TransientFailure", "end: ZeroDivisionError",
)  # fmt: skip
EFFECTS = (
    "did: charge", "end: Busy", "end: Uncertain", "charge: landed late", "fault: declined", "fault: charge lands late",
    "fault: crash in the charge, which lands late", "fault: crash after the charge",
)  # fmt: skip
_GROUPS = (
    "commit: shared", "commit: shared by three or more", "commit: shared, with a conflict", "commit: member cancelled",
    "turn: lost", "unit: discarded", "fault: slow response", "fault: very slow response", "fault: a call is cancelled",
    "fault: a call is cancelled after a response", "did: guard", "did: look", "did: publish",
)  # fmt: skip
_RELEASES = (
    "released: bug", "released: transient failure", "released: within the last ten deliveries",
    "outage: lasts for a whole call", "commit: shared",
)  # fmt: skip


def schedules_of(family: str, schedules: int) -> int:
    """How many of all schedules a family gets."""
    return schedules * SHARES[family] // sum(SHARES.values())


def missing(family: str, told: Counter[str], schedules: int) -> Sequence[str]:
    """What should have occurred and hardly did."""
    names = [*_ALWAYS, *(["window: closed"] if family == "windows" else [])]
    names += ["end: IdentityMismatch"] if family.startswith("entity") else []
    # With effects every message charges before its commit, so a commit that is rejected leaves a call unaccounted for.
    names += [*EFFECTS, "end: Unaccounted"] if family == "effects" else ["end: AlreadyExists"]
    names += ["order: came late", "order: skipped"] if family == "order" else []
    names += ["outbox: sent again", "outbox: swept", *OUTBOX_FAULTS] if family in ("outbox", "immediate") else []
    if family in CONTENDED:  # Their caches are large enough for every marker.
        names.remove("cache: evicted")
        names += _RELEASES if family == "releases" else _GROUPS
    names += ["outbox: sent by consumer", "outbox: sent by feed"] if family == "immediate" else []
    return [f"{name}: {told[name]}" for name in names if told[name] < _AT_LEAST * schedules / 1000]
