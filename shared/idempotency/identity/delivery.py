"""One arrival of a message, told in the same words whatever broker brought it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from types import MappingProxyType

from ..errors import Rejection

type Property = str | int | float | bool | bytes | None


def _no_properties() -> Mapping[str, Property]:
    return MappingProxyType({})


@dataclass(frozen=True, slots=True, weakref_slot=True, kw_only=True)
class Delivery:
    """One delivery of a message, independent of the transport. Handlers find it at `work.delivery`."""

    source: str
    """Where ids are unique: the queue's or hub's name, a hub's partition, or a CloudEvent's `source`."""
    message_id: str | None
    """The producer's id, not yet validated; None if absent."""
    body: bytes = field(repr=False)
    """The payload, byte for byte. Empty is valid here; the consumer's parser decides."""
    attempt: int = 1
    """The broker's delivery count, starting at 1."""
    properties: Mapping[str, Property] = field(default_factory=_no_properties, repr=False)
    """Application properties set by the producer."""
    content_type: str | None = None
    """Media type of the body as the producer declared it."""
    meaning: tuple[str, ...] = ()
    """Envelope values that count in the fingerprint, such as a CloudEvent's type and subject."""
    subject: str | None = None
    """The Service Bus subject (label), or the CloudEvent's `type`."""
    partition_key: str | None = None
    """The broker's partition key."""
    session_id: str | None = None
    """Session the message belongs to, where the entity has sessions."""
    correlation_id: str | None = None
    """Ties messages of one conversation together. For logs only: never an identity."""
    enqueued_at: datetime | None = None
    """When the broker accepted this copy. For measuring lag only: never an identity."""
    system_properties: Mapping[str, Property] = field(default_factory=_no_properties, repr=False)
    """Set by the broker or by IoT Hub, under their AMQP names, such as `iothub-connection-device-id`."""
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The HTTP headers that the consumer declares, by lower-case name."""
    query: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    """The values of each parameter of the query string, without credentials."""
    rejection: Rejection | None = field(default=None, repr=False, compare=False)
    """Set by a transport that cannot read the message. The consumer rejects it for this reason."""
    legacy: tuple[tuple["Delivery", ...], ...] = field(default=(), repr=False, compare=False)
    """What earlier releases made of the same message, where that differs: each entry has the deliveries of one release.
    If that release processed all of them, this delivery is a duplicate."""
    resend_of: tuple[str, str] | None = field(default=None, repr=False, compare=False)
    """The source and message id in the properties `originalSource` and `originalMessageId`, if they differ from this
    delivery's. They are its identity for a consumer with `trust_original_message_id=True`."""
