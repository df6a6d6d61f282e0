"""What a message causes next: messages that a handler publishes, staged with its documents and sent after the commit.

A handler that sends by itself has sent before it knows whether its commit stands, or has committed before it knows
whether it will get to send. Staged in the same commit, a message leaves if and only if the commit happened.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from enum import StrEnum
from math import isfinite
from types import MappingProxyType

from ..errors import Malformed
from ..identity.delivery import Property

CAUSATION_ID = "causationId"
"""The application property that names the message that caused this one: the digest of its key."""
TRACE_PARENTS = ("traceparent", "Diagnostic-Id")
"""Where the trace context travels: W3C's own name, and that of the Azure SDKs and the Functions host."""
_OURS = frozenset({CAUSATION_ID, *TRACE_PARENTS})
_LONGEST_ID = 128
"""Characters (Microsoft Learn, "Service Bus quotas")."""
_TIMES_TO_LIVE = timedelta(seconds=1), timedelta(days=49)
"""The SDK rounds to seconds, and AMQP's `ttl` is a 32-bit number of milliseconds."""
_LARGEST_INTEGER = 2**63
"""AMQP's `long` ends here (OASIS AMQP 1.0, part 1, 1.6.8)."""


class DestinationKind(StrEnum):
    """The type of a destination."""

    QUEUE = "queue"
    TOPIC = "topic"
    EVENT_HUB = "event hub"


class WhenRefused(StrEnum):
    """What happens to later messages when a destination permanently refuses one."""

    PARK = "park"
    """The message is parked, and later ones are sent."""
    KEY_WAITS = "key waits"
    """Later messages from its partition to this destination wait until it is sent or an operator gives it up."""


@dataclass(frozen=True, slots=True)
class Destination:
    """Where a consumer may publish to."""

    name: str
    """The queue, topic or event hub."""
    kind: DestinationKind
    """The entity type."""
    requires_session: bool = False
    """Whether messages need a session id."""
    when_refused: WhenRefused = WhenRefused.PARK
    """What happens to later messages when it permanently refuses one."""
    send_immediately: bool = False
    """Send in the background right after the commit, in no guaranteed order. Relay and sweep send whatever is left."""

    def __post_init__(self) -> None:
        if self.send_immediately and (self.requires_session or self.when_refused is WhenRefused.KEY_WAITS):
            raise ValueError(
                f"{self.name!r} cannot combine send_immediately, which gives up order, with sessions or KEY_WAITS."
            )


def _no_properties() -> Mapping[str, Property]:
    return MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxMessage:
    """A message to send after the commit. Every copy that is sent has the same id."""

    destination: str
    """The name of one of the destinations that the consumer declares."""
    body: bytes = field(repr=False)
    """The payload, byte for byte."""
    name: str | None = None
    """Distinguishes the messages of one handler run in their default ids. Defaults to the position."""
    subject: str | None = None
    """The subject (label)."""
    content_type: str | None = None
    """Media type of the body."""
    properties: Mapping[str, Property] = field(default_factory=_no_properties, repr=False)
    """Application properties: `str`, `int`, `float`, `bool` or `bytes`."""
    session_id: str | None = None
    """The session it belongs to. Not for an event hub."""
    partition_key: str | None = None
    """The broker's partition key."""
    delay: timedelta | None = None
    """Delays delivery, counted from the handler's start. Service Bus only."""
    message_id: str | None = None
    """Replaces the generated id; at most 128 characters. Derive it from the incoming message, and keep it unique."""
    reply_to: str | None = None
    """The address to which the receiver should reply."""
    time_to_live: timedelta | None = None
    """Counted from when the broker enqueues it; 1 second to 49 days. Not for an event hub."""

    def check(self, destination: Destination) -> None:
        """Validate it for a destination. Raises `ValueError` or `TypeError` for a programming error, and `Malformed`
        for a string that is not valid Unicode, which only the incoming message can have brought."""
        if not isinstance(self.body, bytes):
            raise TypeError(
                f"The body of a message to {destination.name!r} must be bytes, not {type(self.body).__name__}."
            )
        if destination.kind is DestinationKind.EVENT_HUB and (self.session_id or self.delay or self.time_to_live):
            raise ValueError(f"Event hub {destination.name!r} supports neither sessions nor delays nor a time to live.")
        if destination.requires_session and not self.session_id:
            raise ValueError(f"{destination.name!r} requires a session id. Pass session_id=.")
        if self.session_id and self.partition_key not in (None, self.session_id):
            raise ValueError("With a session id, the partition key must be omitted or equal to it.")
        if self.delay and self.delay < timedelta():
            raise ValueError("A delay must not be negative.")
        if (id := self.message_id) is not None and not (isinstance(id, str) and id.strip() and len(id) <= _LONGEST_ID):
            raise ValueError(f"message_id must be a non-blank string of at most {_LONGEST_ID} characters.")
        ttl, (shortest, longest) = self.time_to_live, _TIMES_TO_LIVE
        if ttl is not None and not (isinstance(ttl, timedelta) and shortest <= ttl <= longest):
            raise ValueError(f"time_to_live must be a timedelta between 1 second and {longest.days} days.")
        if ours := sorted(_OURS.intersection(self.properties)):
            raise ValueError(f"Properties {ours} are set by the outbox.")
        for name, value in self.properties.items():
            _check_property(name, value)
        texts = (self.name, self.subject, self.content_type, self.session_id, self.partition_key)
        for text in (*texts, self.message_id, self.reply_to, *self.properties):
            _check_text(text)


def _check_property(name: str, value: Property) -> None:
    match value:
        case str():
            _check_text(value)
        case bool() | bytes():
            pass
        case int() if -_LARGEST_INTEGER <= value < _LARGEST_INTEGER:
            pass
        case float() if isfinite(value):
            pass
        case _:
            raise ValueError(
                f"Property {name!r} must be a string, bytes, a boolean, a 64-bit integer or a finite float."
            )


def _check_text(text: str | None) -> None:
    if not isinstance(text, str | None):
        raise TypeError(f"Names, ids and addresses of an outgoing message must be strings, not {type(text).__name__}.")
    try:
        (text or "").encode()
    except UnicodeEncodeError:
        raise Malformed("An outgoing message contains a string that is not valid Unicode.") from None
