"""What happens, told to whoever listens. Telemetry hangs on these events and nothing else."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime

from .errors import Reason, SendRefusal
from .identity.delivery import Delivery
from .outcome import Outcome


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryEnded:
    """A delivery ended in an outcome, or in an exception that the broker will answer with another delivery."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    key: str | None
    """Digest of the key; None when the message had no stable one."""
    attempt_id: str | None = None
    """What the marker names if this delivery did the work; None when nothing could be decided about it."""
    outcome: Outcome | None
    """None when an exception was raised."""
    error: BaseException | None
    """The exception, when there is no outcome."""
    seconds: float
    """From arrival to outcome, waiting included."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Retrying:
    """Something went wrong, transient or a programming error, and the delivery is held until the next try."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came; of deliveries that share a commit, the first."""
    key: str | None
    """Digest of its key; None when that is what could not be told."""
    cause: Exception
    """What went wrong."""
    delay: float
    """Seconds until the next try."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreCall:
    """One round trip to a store."""

    operation: str
    """`read`, `read_many`, `commit`, `unsent` or `claimedUntil`."""
    container: str
    """The store's name for where."""
    status: int
    """The store's status code; 0 when there was no answer."""
    request_charge: float
    """Request units, as the store reported them; 0.0 where it has none."""
    started_at: datetime
    """When it was sent."""
    seconds: float
    """Until the answer, or until we stopped waiting."""
    system: str = "azure.cosmosdb"
    """The `db.system.name` of OpenTelemetry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettlementFailed:
    """The work is done but the broker could not be told: it will deliver again, and the marker will absorb it."""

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
    """A rejected delivery is in the parking lot, where people find it: its broker has no dead-letter queue."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    reason: Reason
    """Why it was rejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Held:
    """A programming error ended all tries of a call; the message is given back and must come again."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What came."""
    key: str | None
    """Digest of its key; None when that is what could not be told."""
    error: Exception
    """The programming error."""
    calls: int
    """In how many calls this message has failed in this process, this one included."""
    seconds: float
    """Since it failed first in this process."""
    others_got_through: bool
    """Whether another message has succeeded in this process since this one first failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LineBroken:
    """A message that others build on was refused."""

    consumer: str
    """The consumer's name."""
    delivery: Delivery
    """What was refused."""
    key: str | None
    """Digest of its key; None when it has no stable key."""
    reason: Reason
    """Why."""
    stopped: bool
    """Whether those behind it wait for it; if not, they go on without it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EffectDone:
    """An effect of a message is known to have happened, outside the database."""

    consumer: str
    """The consumer's name."""
    key: str
    """Digest of the message's key."""
    effect: str
    """The effect's name."""
    how: str
    """`performed`, or `found` where the other side said that an earlier call had done it."""
    seconds: float
    """For the claim and the call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimLeft:
    """A claim has ended without a confirmation, and its message has not come back to see to it."""

    consumer: str
    """The consumer's name."""
    source: str
    """Where the message came from."""
    message_id: str
    """The raw identity of the message."""
    key: str
    """Digest of its key."""
    seconds: float
    """Since the claim ended."""
    needs_a_person: bool
    """Whether nobody can say what became of one of its effects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxStaged:
    """A message that was published is committed with what caused it: from now on it will be sent."""

    consumer: str
    """The name of the consumer that published it."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """Where it goes."""
    message_id: str
    """Its own id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxSent:
    """A destination has taken a message."""

    container: str
    """Where it was staged."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """Where it went."""
    message_id: str
    """Its own id."""
    by: str
    """`feed`, `sweep`, or `consumer` for a send right after the commit."""
    again: bool
    """Whether it is known that somebody else has sent it, too."""
    seconds: float
    """From the handler that published it to the destination's word."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxParked:
    """A destination refuses a message for good. It is kept, and people have to look."""

    container: str
    """Where it was staged."""
    key: str
    """Digest of the key of the message that caused it."""
    destination: str
    """Where it should have gone."""
    document: str
    """Id of its document."""
    reason: SendRefusal
    """Why."""
    description: str
    """What a person needs to act; never the body."""
    key_waits: bool
    """Whether those behind it wait for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxWaiting:
    """A sweep has looked for messages that should have been sent by now."""

    container: str
    """Where."""
    oldest: float
    """Age in seconds of the oldest that it found; 0.0 when there was none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayRetrying:
    """Messages could not be sent, or what was sent not be marked; they are tried again."""

    container: str
    """Where they were staged."""
    destination: str | None
    """Where they should go; None when it is the store that fails."""
    waiting: int
    """How many of them."""
    cause: Exception
    """What went wrong."""
    refusal: SendRefusal | None
    """Why the destination refuses them, where time may mend that; None when it is something else that went wrong."""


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
    """The hook of those who do not listen."""
