"""Tells apart keyless events that have the same sequence number because their hub was deleted and created again.

The first event at a position has the key that every release gives it, so ordinary traffic needs no additional request.
An event that finds another event's marker there gets a second key, which includes its enqueued time.
"""

from dataclasses import replace
from datetime import UTC, timedelta

from ..config import ConsumerConfig
from ..markers.marker import Marker
from .delivery import Delivery
from .identified_message import IdentifiedMessage
from .keys import DeduplicationKey

_PRECISION = timedelta(seconds=1)
"""Capture files record the enqueued time in whole seconds."""
_MAX_SKEW = timedelta(minutes=5)
"""How far a worker's clock may have been behind the hub's. Too small a value would process an event twice."""


def is_of_other_event(marker: Marker, delivery: Delivery) -> bool:
    """Return whether the marker at a keyless event's position was written for an event of another hub."""
    if (enqueued_at := delivery.position_enqueued_at) is None:
        return False
    if marker.position_enqueued_at:
        return abs(enqueued_at - marker.position_enqueued_at) > _PRECISION
    # An earlier release wrote the marker. It cannot have processed an event before that event was enqueued.
    return enqueued_at > marker.processed_at + _MAX_SKEW


def with_second_key[M](
    config: ConsumerConfig[M], message: IdentifiedMessage, marker: Marker
) -> IdentifiedMessage | None:
    """Return the message under its second key, or None if `marker`, which has its marker's id, decides as usual."""
    delivery, has_first_key = message.delivery, marker.key == message.key.digest
    if delivery.position_enqueued_at is None or (has_first_key and not is_of_other_event(marker, delivery)):
        return None
    message_id = f"{delivery.message_id}@{delivery.position_enqueued_at.astimezone(UTC):%Y%m%dT%H%M%SZ}"
    delivery = replace(delivery, message_id=message_id, position_enqueued_at=None, legacy=())
    key = DeduplicationKey.of(config.name, delivery.source, config.identity(delivery))
    # The key is unchanged if the consumer's `identity` ignores the message id. If an entity's id ignores it, both keys
    # share one document, which can already hold the second key.
    if key == message.key or not (has_first_key or marker.key == key.digest):
        return None
    return replace(message, delivery=delivery, key=key, marker_id=config.placement.marker_id(delivery, key), legacy=())
