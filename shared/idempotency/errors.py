"""Whose fault it is and what happens next: the errors of the library.

Two families decide everything. A `Rejection` is the message's fault: no retry can help, it goes to the dead-letter
queue at once. A `TransientFailure` is nobody's fault: the same message is tried again and must never be dead-lettered
or taken for a duplicate. Any other exception is a programming error: it is held, and travels to the host, which
delivers again.
"""

from enum import StrEnum


class Reason(StrEnum):
    """Why a message was rejected. Alerts and tools match on these stable codes."""

    NO_STABLE_KEY = "NoStableKey"
    MALFORMED = "Malformed"
    IDENTITY_MISMATCH = "IdentityMismatch"
    FINGERPRINT_MISMATCH = "FingerprintMismatch"
    ALREADY_EXISTS = "AlreadyExists"
    TOO_LARGE = "TooLarge"
    REFUSED = "Refused"
    FAILED = "Failed"
    UNCERTAIN = "Uncertain"
    BLOCKED = "Blocked"
    UNACCOUNTED = "Unaccounted"


class SendRefusal(StrEnum):
    """Why an outgoing message cannot be sent. The codes are stable."""

    TOO_LARGE = "TooLarge"
    UNSENDABLE = "Unsendable"
    """The message cannot be encoded, or the broker reports it as invalid."""
    NO_SUCH_DESTINATION = "NoSuchDestination"
    NOT_ALLOWED = "NotAllowed"
    REFUSED = "Refused"
    """An apparently transient error persisted."""


class Rejection(Exception):
    """A permanent failure: the message is not retried. Operators read `description`; keep the body out of it."""

    reason: Reason

    def __init__(self, description: str) -> None:
        super().__init__(description)
        self.description = description


class NoStableKey(Rejection):
    """The message has no usable id, partition key value or entity id."""

    reason = Reason.NO_STABLE_KEY


class Malformed(Rejection):
    """The body is invalid. The description names fields, not values."""

    reason = Reason.MALFORMED


class IdentityMismatch(Rejection):
    """The message's id and its content refer to different entities."""

    reason = Reason.IDENTITY_MISMATCH


class FingerprintMismatch(Rejection):
    """A known id arrived with different content."""

    reason = Reason.FINGERPRINT_MISMATCH


class AlreadyExists(Rejection):
    """The message creates a document that another message created before it."""

    reason = Reason.ALREADY_EXISTS


class TooLarge(Rejection):
    """The body or the staged writes exceed a size limit."""

    reason = Reason.TOO_LARGE
    excess_bytes = 0
    """A store sets this if a commit exceeds its limit by a known amount, although each of its documents fits."""


class Unstorable(ValueError):
    """A value or id can never be stored. If a handler lets this escape, its message is rejected as `Failed` at once."""


class Refused(Rejection):
    """Raise this in a handler to reject a message for a business reason."""

    reason = Reason.REFUSED


class Failed(Rejection):
    """Processing kept failing until the limits in `Holding` were reached."""

    reason = Reason.FAILED


class Uncertain(Rejection):
    """An external call is in doubt. It is not repeated until an operator resolves it."""

    reason = Reason.UNCERTAIN


class Unaccounted(Rejection):
    """An external call completed, but the message ended without a commit that uses it. An operator must decide."""

    reason = Reason.UNACCOUNTED


class Blocked(Rejection):
    """An earlier message of the session was rejected. Resubmit that one first."""

    reason = Reason.BLOCKED


def rejection_of(reason: Reason, description: str) -> Rejection:
    """A rejection that was written down."""
    return next(kind for kind in Rejection.__subclasses__() if kind.reason is reason)(description)


class Superseded(Exception):
    """Raise this in a handler to drop an outdated message. Nothing is written, and the outcome is `Stale`."""


class TransientFailure(Exception):
    """A temporary failure, such as throttling or an outage. The message is retried."""

    def __init__(self, message: str, *, retry_after: float | None = None) -> None:
        """`retry_after` is the delay in seconds that the service requested, if any."""
        super().__init__(message)
        self.retry_after = retry_after

    from_handler = False
    """Set by the library if the handler raised it and the store did not."""
    from_provider = False
    """Set by the library if an external call or its look-up raised it."""
    waits_for: str | None = None
    """Names what is missing, if known. Messages that wait for the same thing share one time limit."""

    @property
    def is_outage(self) -> bool:
        """Whether the database failed. Only such a failure is retried without the limit of `Holding.longest`."""
        return not (self.from_handler or self.from_provider or isinstance(self, Unresolved))


class Doubtful(TransientFailure):
    """A commit's response was lost. The marker shows whether it succeeded."""


class Unresolved(TransientFailure):
    """The database responds, but this message cannot be committed yet. The text never quotes the message's body."""


class Released(TransientFailure):
    """The retry policy has released the message. The function must return without settling it."""


class Contended(Unresolved):
    """Another worker holds the message's claim. Retry later."""


class CommitConflict(Exception):
    """An operation's condition failed, so the commit wrote nothing."""

    def __init__(self, message: str, *, index: int, bookmark: str | None = None) -> None:
        """`index` is the failed operation. Pass `bookmark` to `Store.read` to see the conflicting write."""
        super().__init__(message)
        self.index = index
        self.bookmark = bookmark


class Conflict(CommitConflict):
    """The document to create already exists."""


class PreconditionFailed(CommitConflict):
    """The document to replace or delete is missing or has another ETag."""
