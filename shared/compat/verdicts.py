"""The table with which releases up to 0.2 decided what a marker means. `IdentifiedMessage.judge` does that now."""

from collections.abc import Mapping
from enum import StrEnum

from ..idempotency.markers.marker import Standing


class Told(StrEnum):
    """The reason why a marker is read."""

    REDELIVERED = "redelivered"
    CONFLICT = "conflict"
    DOUBT = "doubt"


class Verdict(StrEnum):
    RUN = "run"
    PROCESSED = "processed"
    DUPLICATE = "duplicate"
    FINGERPRINT_MISMATCH = "fingerprint mismatch"
    IDENTITY_MISMATCH = "identity mismatch"
    LOOK_AGAIN = "look again"
    HOLD = "hold"
    WAIT = "wait"
    REFUSE = "refuse"


_VERDICTS = {
    Standing.ABSENT: Verdict.RUN,
    Standing.OURS: Verdict.PROCESSED,
    Standing.SAME: Verdict.DUPLICATE,
    Standing.OTHER: Verdict.FINGERPRINT_MISMATCH,
    Standing.FOREIGN: Verdict.IDENTITY_MISMATCH,
    Standing.INCOMPARABLE: Verdict.HOLD,
    Standing.AT_WORK: Verdict.WAIT,
    Standing.LEFT: Verdict.RUN,
    Standing.REFUSED: Verdict.REFUSE,
}
TRANSITIONS: Mapping[tuple[Told, Standing], Verdict] = {
    (told, standing): verdict for told in Told for standing, verdict in _VERDICTS.items()
} | {(Told.CONFLICT, Standing.ABSENT): Verdict.LOOK_AGAIN}
