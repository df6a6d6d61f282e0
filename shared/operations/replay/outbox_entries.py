"""Converts a published message to the entry for `replay` that its consumer reads like the message from the broker."""

import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial

from ...app.topology.model import Subscription
from ...app.topology.rules import CorrelationFilter, Rule
from ...idempotency import Delivery, Outgoing
from ...idempotency.delivery import POSITIONS
from ...idempotency.outbox.limits import for_service_bus
from ...idempotency.outbox.stored_messages import MAX_KEPT_LENGTH
from ...transports.event_hubs import StreamConsumer
from ..environment.app_code import AppCode
from ..failed_messages.copies.changed_copies import values_read
from ..failed_messages.identification import deliveries_of, entity_of
from ..risks import Risk, RiskKind
from .inputs import Messages

_EVERY_MESSAGE = Rule(sql_expression="1=1")
_HARMS = {
    "key": (RiskKind.DUPLICATE, "A message that was processed is applied twice."),
    "partition": (RiskKind.CHANGED_COPY, "It is stored apart from the original's partition, and can be applied twice."),
    "version": (RiskKind.OVERWRITE, "It can overwrite the data of later messages."),
}
_ANY_POSITION = 1_000_000_007


def as_received(declared: Messages, message: Outgoing, enqueued_at: datetime) -> Delivery:
    """Return a message as the Functions host passes it to this consumer, but without the broker's position."""
    delivery = Delivery(
        source=entity_of(declared) or "",
        message_id=message.message_id,
        body=message.body,
        properties=for_service_bus(message).properties,  # The host passes an event's bytes as base64 too.
        system_properties=_present({"reply-to": message.reply_to}),
        content_type=message.content_type,
        subject=message.subject,
        partition_key=message.partition_key,
        session_id=message.session_id,
        correlation_id=message.correlation_id,
        enqueued_at=enqueued_at,
    )
    return _as_event(delivery) if isinstance(declared, StreamConsumer) else delivery


def _as_event(delivery: Delivery) -> Delivery:
    """An event's fields come from its system properties, and an empty one counts as absent."""
    amqp_fields = {
        "message-id": delivery.message_id,
        "correlation-id": delivery.correlation_id,
        "subject": delivery.subject,
        "content-type": delivery.content_type,
        "x-opt-partition-key": delivery.partition_key,
        **delivery.system_properties,
    }
    system = {name: value for name, value in amqp_fields.items() if value}
    return replace(
        delivery,
        system_properties={**system, "PartitionKey": delivery.partition_key},
        content_type=delivery.content_type or None,
        subject=delivery.subject or None,
    )


def _present[V](values: Mapping[str, V | None]) -> dict[str, V]:
    return {name: value for name, value in values.items() if value is not None}


def entry_of(delivery: Delivery, *, has_body: bool) -> bytes:
    """Return a line of a file for `replay`. It reports an entry without a body, and stops there in a session."""
    fields = {
        "messageId": delivery.message_id,
        "enqueuedAt": delivery.enqueued_at and delivery.enqueued_at.isoformat(),
        "sessionId": delivery.session_id,
        "subject": delivery.subject,
        **(_body_field(delivery.body) if has_body else {}),
        "contentType": delivery.content_type,
        "partitionKey": delivery.partition_key,
        "correlationId": delivery.correlation_id,
        "properties": dict(delivery.properties) or None,
        "systemProperties": dict(delivery.system_properties) or None,
    }
    return json.dumps(_present(fields)).encode() + b"\n"


def _body_field(body: bytes) -> dict[str, str]:
    """Text is easier to read, but its escapes could make a large body too long for an entry."""
    if len(body) <= MAX_KEPT_LENGTH:
        with suppress(UnicodeDecodeError):
            return {"bodyText": body.decode()}
    return {"bodyBase64": base64.b64encode(body).decode()}


def is_selected(subscription: Subscription | None, message: Outgoing) -> bool | None:
    """Return whether the rules deliver the message unchanged, or None if that depends on a SQL filter or action."""
    if not (subscription and subscription.rules):
        return True

    rules = [(rule, _matches(rule, message)) for rule in subscription.rules.values()]
    candidates = [(rule, matches) for rule, matches in rules if matches is not False]
    if not candidates:
        return False
    if any(rule.action for rule, _ in candidates):
        return None
    return any(matches for _, matches in candidates) or None


def _matches(rule: Rule, message: Outgoing) -> bool | None:
    if rule.correlation_filter:
        return _has_values(message, rule.correlation_filter)
    if rule.selected_subjects:
        return message.subject in rule.selected_subjects
    return True if rule == _EVERY_MESSAGE else None


def _has_values(message: Outgoing, wanted: CorrelationFilter) -> bool:
    properties = for_service_bus(message).properties
    pairs = [
        (wanted.label, message.subject),
        (wanted.content_type, message.content_type),
        (wanted.correlation_id, message.correlation_id),
        (wanted.message_id, message.message_id),
        (wanted.reply_to, message.reply_to),
        (wanted.session_id, message.session_id),
        (wanted.reply_to_session_id, None),
        (wanted.to, None),
        *((value, properties.get(name)) for name, value in (wanted.properties or {}).items()),
    ]
    return all(expected in (None, actual) for expected, actual in pairs)


def risks_from_arrival(declared: Messages, replayed: Delivery, latest_arrival: datetime) -> Iterator[Risk]:
    """Yield a risk if the key, the partition or the version depends on the broker's exact time or position.

    The outbox knows neither. So the app's functions are run on the entry, and on a message as it may have arrived.
    """
    system = {**replayed.system_properties, "x-opt-sequence-number": _ANY_POSITION}
    if isinstance(declared, StreamConsumer):
        system |= dict.fromkeys(POSITIONS, _ANY_POSITION)
        system |= dict.fromkeys(("x-opt-enqueued-time", "EnqueuedTimeUtc"), latest_arrival.isoformat())
    live = replace(replayed, enqueued_at=latest_arrival, system_properties=system)

    # If the app's code fails, the replay reports that.
    consumer = declared.consumer
    attempt = partial(AppCode.current().attempt, consumer.name)
    for entry, original in zip(deliveries_of(declared, replayed), deliveries_of(declared, live), strict=True):
        in_entry = attempt(partial(values_read, consumer, entry))
        in_original = in_entry and attempt(partial(values_read, consumer, original))
        for name, (kind, harm) in _HARMS.items():
            if in_entry and in_original and in_entry.get(name) != in_original.get(name):
                cause = "because the app reads the broker's time or position, which the outbox does not have"
                yield Risk(kind, f"A replayed message gets another {name}, {cause}. {harm}")
