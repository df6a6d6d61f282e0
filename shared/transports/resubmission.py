"""Reads and writes the application properties of a message that an operator resubmits.

Within its duplicate detection window, Service Bus drops a message whose id it has seen, and reports success. So a
resubmitted message gets a new id, and its original id and source are sent in properties. A topic or an event hub
delivers the message to every consumer, so another property names the one consumer that should process it.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from ..idempotency import Delivery, Property

MESSAGE_ID = "idempotency.originalMessageId"
"""The property with the original message id."""
SOURCE = "idempotency.originalSource"
"""The property with the original source. It is set only if that differs from the entity that delivers the message."""
CONSUMER = "idempotency.resubmittedTo"
"""The property that names the only consumer that should process the message. Without it, all consumers do."""
SYSTEM_PROPERTIES = "idempotency.systemProperties"
"""The property that holds IoT Hub's system properties as JSON, because a sender cannot set system properties itself."""

LEGACY = {MESSAGE_ID: "originalMessageId", SOURCE: "originalSource", CONSUMER: "resubmittedTo"}
"""The unprefixed property names that release 69464a0 reads and writes.

Some producers use `originalMessageId` and `originalSource` for their own purposes. So these two identify a message only
if `resubmittedTo` is present too, as that release's tools always set it, or if the consumer sets
`trust_original_message_id`.
"""
_IOT_HUB = ("iothub-", "dt-")


def as_first_sent(carrier: Delivery) -> Delivery:
    """Restore the original source and message id of a resubmitted message."""
    if system := _carried(carrier.properties.get(SYSTEM_PROPERTIES)):
        # System properties set by the broker override those from the sender, so a device cannot impersonate another.
        carrier = replace(carrier, system_properties={**system, **carrier.system_properties})
    if LEGACY[CONSUMER] in carrier.properties and CONSUMER not in carrier.properties:
        return identified_by(carrier, LEGACY[MESSAGE_ID], LEGACY[SOURCE])
    return identified_by(carrier, MESSAGE_ID, SOURCE)


def identified_by(carrier: Delivery, id_property: str, source_property: str) -> Delivery:
    """Take the message id and source from two properties. Without the id property, the message is unchanged."""
    message_id, source = carrier.properties.get(id_property), carrier.properties.get(source_property)
    if not isinstance(message_id, str):
        return carrier
    source = source if isinstance(source, str) else carrier.source
    return replace(carrier, source=source, message_id=message_id, resend_of=None)


def with_resend_of(delivery: Delivery) -> Delivery:
    """Copy the `originalSource` and `originalMessageId` properties to `resend_of`, if they name a different message.

    A delivery that is already rejected is returned unchanged.
    """
    named = identified_by(delivery, LEGACY[MESSAGE_ID], LEGACY[SOURCE])
    identity = named.source, named.message_id or ""
    if delivery.rejection or identity == (delivery.source, delivery.message_id or ""):
        return delivery
    return replace(delivery, resend_of=identity)


def is_for(consumer: str, delivery: Delivery) -> bool:
    """Return False if the delivery was resubmitted for another consumer."""
    return delivery.properties.get(CONSUMER, delivery.properties.get(LEGACY[CONSUMER], consumer)) == consumer


def sent_again(delivery: Delivery, entity: str, consumer: str) -> Mapping[str, str]:
    """Return the properties to add when a delivery is resubmitted to a queue, topic or hub (`entity`) for one consumer.

    The deployed app may be older than the tool that resubmits. So the property names of release 69464a0 are set too,
    unless the producer already uses them.
    """
    added = {MESSAGE_ID: delivery.message_id} if delivery.message_id else {}
    added |= {SOURCE: delivery.source} if delivery.source != entity else {}
    added |= {CONSUMER: consumer}
    own = set(producer_properties(delivery.properties))
    if LEGACY[SOURCE] in own:  # mixing an added id with the producer's source would identify another message
        own.add(LEGACY[MESSAGE_ID])
    added |= {LEGACY[name]: value for name, value in added.items() if LEGACY[name] not in own}
    if system := {name: value for name, value in delivery.system_properties.items() if name.startswith(_IOT_HUB)}:
        added[SYSTEM_PROPERTIES] = json.dumps(system, default=str)
    return added


def producer_properties(properties: Mapping[str, Property]) -> dict[str, Property]:
    """Return the producer's own properties, without those that a resubmission added."""
    added = {*LEGACY, SYSTEM_PROPERTIES}
    if CONSUMER in properties:
        added |= {old for new, old in LEGACY.items() if properties.get(old) == properties.get(new)}
        if LEGACY[SOURCE] not in added:  # if the producer set `originalSource`, any `originalMessageId` is its own too
            added.discard(LEGACY[MESSAGE_ID])
    elif LEGACY[CONSUMER] in properties:
        added |= set(LEGACY.values())
    return {name: value for name, value in properties.items() if name not in added}


def _carried(text: Property) -> dict[str, Property]:
    if isinstance(text, str):
        with suppress(ValueError, RecursionError, AttributeError):
            return {name: value for name, value in json.loads(text).items() if name.startswith(_IOT_HUB)}
    return {}
