"""Describes one delivery of a message in the same way for every broker."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from types import MappingProxyType

from .diagnostics.mistakes import LikelyMistake
from .errors import Rejection

type Property = str | int | float | bool | bytes | None
"""The value of a message property."""


def _no_properties() -> Mapping[str, Property]:
    return MappingProxyType({})


class Attributes(Mapping[str, str]):
    """An event's attributes, or HTTP headers. Names are case-insensitive, because transports do not keep their case."""

    __slots__ = ("_values",)

    def __init__(self, values: Mapping[str, str] = MappingProxyType({})) -> None:
        # If two names differ only in case, the one in lower case is the attribute. It is sorted last.
        self._values = {name.casefold(): values[name] for name in sorted(values)}

    def __getitem__(self, name: str) -> str:
        return self._values[name.casefold()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return repr(self._values)


NO_ATTRIBUTES = Attributes()
POSITIONS = ("x-opt-sequence-number", "x-opt-offset", "SequenceNumber", "Offset", "OffsetString")
"""The system properties that hold a message's position, by their AMQP names and by those that the host adds."""


class _KeepsParsed:
    """Gives a delivery a slot for what the app has parsed from it. As it is no field, a copy starts without it.

    A parsed message can hold its delivery, so a cache outside the delivery would keep both alive for ever.
    """

    __slots__ = ("_parsed",)


@dataclass(frozen=True, slots=True, weakref_slot=True, kw_only=True)
class Delivery(_KeepsParsed):
    """One delivery of a message, independent of the transport. Handlers find it at `work.delivery`."""

    source: str
    """Where the message came from: the queue's or hub's name, a hub's partition, or a CloudEvent's `source`. Message
    ids need to be unique only within one source."""
    message_id: str | None
    """The id that the producer set, or None if there is none. The id has not been validated."""
    body: bytes = field(repr=False)
    """The unchanged payload, which may be empty."""
    attempt: int = 1
    """The broker's delivery count, starting at 1."""
    properties: Mapping[str, Property] = field(default_factory=_no_properties, repr=False)
    """Application properties set by the producer."""
    content_type: str | None = None
    """The media type of the body, as the producer declared it."""
    meaning: tuple[str, ...] = ()
    """The envelope values that are included in the fingerprint, such as a CloudEvent's type and subject."""
    subject: str | None = None
    """The Service Bus subject (label), or the CloudEvent's `type`."""
    partition_key: str | None = None
    """The broker's partition key."""
    session_id: str | None = None
    """The id of the message's session, if the entity uses sessions."""
    correlation_id: str | None = None
    """The id that links the messages of one conversation."""
    enqueued_at: datetime | None = None
    """The time at which the broker accepted this copy."""
    position_enqueued_at: datetime | None = field(default=None, repr=False, compare=False)
    """If `message_id` is a sequence number (`keyless=True`), the time at which the hub gave the event that number.

    A recreated hub uses the same numbers again, and this time tells its events from those of the earlier hub.
    """
    system_properties: Mapping[str, Property] = field(default_factory=_no_properties, repr=False)
    """The properties that the broker or IoT Hub set, by AMQP name, such as `iothub-connection-device-id`."""
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The HTTP headers that the consumer declares. A name can be looked up in any case. On a route, looking up
    another header raises `LikelyMistake`."""
    query: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    """The values of each parameter of the query string, without credentials. Looking one of those up raises
    `LikelyMistake`."""
    attributes: Mapping[str, str] = field(default_factory=lambda: NO_ATTRIBUTES, repr=False, compare=False)
    """The attributes of a CloudEvent or an Event Grid event, including extensions. Empty for any other message.

    Every value is text.
    """
    rejection: Rejection | None = field(default=None, repr=False, compare=False)
    """A transport sets this if it cannot read the message. The consumer then rejects the message with this error."""
    legacy: tuple[tuple["Delivery", ...], ...] = field(default=(), repr=False, compare=False)
    """The deliveries that earlier releases derived from the same message, if they differ from this delivery.

    Each entry holds the deliveries of one release. If that release processed all of them, this delivery is a duplicate.
    """
    has_current_marker: bool = field(default=False, repr=False, compare=False)
    """For a delivery in `legacy`, whether its release wrote markers of the current identity version."""
    resend_of: tuple[str, str] | None = field(default=None, repr=False, compare=False)
    """The values of the properties `originalSource` and `originalMessageId`, if they differ from this delivery's own.

    A consumer with `trust_original_message_id=True` identifies the message by these values.
    """
    declared_caller: str | None = field(default=None, repr=False, compare=False)
    """The value of `caller`, or None if the consumer has no `caller=`."""

    @property
    def caller(self) -> str:
        """The name that the route's `caller=` returned for this request. The library stores only a hash of it."""
        if self.declared_caller is None:  # Returning None would match the owner of every document that has none.
            raise LikelyMistake(
                "Only a request to a route with caller= has a caller. Pass caller= to on_http. "
                "For another trigger, put the name in the message."
            )
        return self.declared_caller
