"""What happens, told to whoever listens. Telemetry hangs on these events and nothing else."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime

from .errors import Reason, SendRefusal
from .identity.delivery import Delivery
from .outcome import Outcome


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryEnded:
    """Hook event: a delivery ended with an outcome or an exception."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    key: str | None
    """Digest of the key; None when the message had no stable one."""
    attempt_id: str | None = None
    """The id stored in the marker if this delivery committed; None if processing never started."""
    outcome: Outcome | None
    """None when an exception was raised."""
    error: BaseException | None
    """The exception, when there is no outcome."""
    seconds: float
    """From arrival to outcome, waiting included."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Retrying:
    """Hook event: an attempt failed and will be retried."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """The delivery, or the first of those that share a commit."""
    key: str | None
    """Digest of the key; None if it could not be computed."""
    cause: Exception
    """What went wrong."""
    delay: float
    """Seconds until the next attempt. For a released message it is the lock duration, which is an upper limit."""
    released: bool = False
    """Whether the message is left to the broker, which redelivers it when its lock expires."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreCall:
    """Hook event: one round trip to a store."""

    operation: str
    """The operation, such as `read`, `read_many` or `commit`."""
    container: str
    """The container or table."""
    status: int
    """The status code; 0 if there was no response."""
    request_charge: float
    """Request units, as the store reported them; 0.0 where it has none."""
    started_at: datetime
    """When it was sent."""
    seconds: float
    """Seconds until the response or timeout."""
    system: str = "azure.cosmosdb"
    """The `db.system.name` of OpenTelemetry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettlementFailed:
    """Hook event: a message could not be settled, so the broker will redeliver it."""

    consumer: str
    """The consumer's name."""
    source: str
    """Where the message came from."""
    message_id: str | None
    """The producer's id."""
    settlement: str
    """What was tried: `complete`, `dead_letter` or `abandon`."""
    error: Exception
    """What went wrong."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Parked:
    """Hook event: a rejected event was parked, because its source has no dead-letter queue."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    reason: Reason
    """Why it was rejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Held:
    """Hook event: an invocation ends with an unexpected exception, so its message will be redelivered."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    key: str | None
    """Digest of the key; None if it could not be computed."""
    error: Exception
    """The programming error."""
    calls: int
    """The invocations in which this message has failed in this process, including this one."""
    seconds: float
    """Seconds since its first failure in this process."""
    others_got_through: bool
    """Whether another message has succeeded in this process since this one first failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LineBroken:
    """Hook event: a message of an ordered session was rejected."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """The rejected delivery."""
    key: str | None
    """Digest of its key; None when it has no stable key."""
    reason: Reason
    """Why."""
    stopped: bool
    """Whether later messages are blocked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EffectDone:
    """Hook event: an external call is known to have completed."""

    consumer: str
    """The consumer's name."""
    key: str
    """Digest of the message's key."""
    effect: str
    """The effect's name."""
    how: str
    """`performed`, or `found` if a look-up confirmed an earlier call."""
    seconds: float
    """Duration of the claim and the call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimLeft:
    """Hook event: a claim's lease expired without a commit, and its message has not been redelivered."""

    consumer: str
    """The consumer's name."""
    source: str
    """Where the message came from."""
    message_id: str
    """The raw identity of the message."""
    key: str
    """Digest of its key."""
    seconds: float
    """Seconds since the lease expired."""
    needs_a_person: bool
    """Whether an operator must resolve the claim."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxStaged:
    """Hook event: an outgoing message was committed."""

    consumer: str
    """The name of the consumer that published it."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """The queue, topic or event hub."""
    message_id: str
    """Its own id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxSent:
    """Hook event: a destination accepted a message."""

    container: str
    """The container that holds the outbox."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """The queue, topic or event hub."""
    message_id: str
    """Its own id."""
    by: str
    """`feed`, `sweep`, or `consumer` for a send right after the commit."""
    again: bool
    """Whether another sender is known to have sent it too."""
    seconds: float
    """Seconds from the handler's start to the broker's acknowledgement."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxParked:
    """Hook event: a destination permanently refused a message. It is kept for an operator."""

    container: str
    """The container that holds the outbox."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """The queue, topic or event hub."""
    document: str
    """Id of its document."""
    reason: SendRefusal
    """Why."""
    description: str
    """The cause, for an operator. Never contains the body."""
    key_waits: bool
    """Whether later messages of its partition wait for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxWaiting:
    """Hook event: a sweep checked for overdue messages."""

    container: str
    """Where."""
    oldest: float
    """Age in seconds of the oldest that it found; 0.0 when there was none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayRetrying:
    """Hook event: sending messages or marking them as sent failed, and will be retried."""

    container: str
    """The container that holds the outbox."""
    destination: str | None
    """The queue, topic or event hub; None if the store failed."""
    waiting: int
    """The number of messages."""
    cause: Exception
    """What went wrong."""
    refusal: SendRefusal | None
    """The destination's reason for a possibly temporary refusal; None for other failures."""


type Event = (
    DeliveryEnded
    | Retrying
    | StoreCall
    | SettlementFailed
    | Parked
    | Held
    | LineBroken
    | EffectDone
    | ClaimLeft
    | OutboxStaged
    | OutboxSent
    | OutboxParked
    | OutboxWaiting
    | RelayRetrying
)
type Hook = Callable[[Event], None]


def silent(event: Event) -> None:
    """The default hook, which ignores all events."""
