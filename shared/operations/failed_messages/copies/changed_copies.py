"""Foresees that the app will read another key, partition or version in a copy than in its original.

The broker gives a copy its own time and position, and the copy has a new id. The app's functions are run on the
original and on the copy as it will arrive, so their source is never inspected.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from ....app import Declared
from ....idempotency import DeduplicationKey, Delivery
from ....idempotency.delivery import POSITIONS
from ....idempotency.keys.named import named_partition
from ....idempotency.ordering.versions import version_or_time
from ....transports.event_formats.cloud_events import with_attributes
from ....transports.event_hubs import StreamConsumer
from ...environment.app_code import AppCode
from ...risks import RiskKind
from ..identification import deliveries_of, entity_of
from .prediction import Advice, Prediction
from .redelivery import Copy, as_sent

_CAUSE = "because the app reads a value that is new in a copy, such as the broker's time, position or id"
_HARMS = {
    "key": (RiskKind.DUPLICATE, "It repeats any external calls, and a replay of the original is applied as well."),
    "partition": (
        RiskKind.CHANGED_COPY,
        "It is stored apart from the original's partition, and repeats any external calls.",
    ),
    "version": (
        RiskKind.OVERWRITE,
        "It can overwrite the data of later messages. If any have been applied, discard it instead.",
    ),
}
_LATER = 1_000_000_007
"""Is added to a position. It is a large prime, so that a quotient or a remainder of the position changes too."""


def with_risk_from_arrival(declared: Declared, copy: Copy, prediction: Prediction) -> Prediction:
    """Name the values that the app reads differently in the copy, and the harm that this does."""
    changed = _changed_values(declared, copy) if prediction.advice is Advice.SEND else ()
    if not changed:
        return prediction

    for name in changed:
        kind, harm = _HARMS[name]
        prediction = prediction.with_risk(kind, f"The copy gets another {name}, {_CAUSE}. {harm}")
    return replace(prediction, is_read_differently=True)


def _changed_values(declared: Declared, copy: Copy) -> Sequence[str]:
    entity = entity_of(declared)
    if entity is None:  # A webhook's event is processed as it was saved.
        return ()

    consumer = declared.consumer
    message = copy.delivery
    originals = [with_attributes(message)] if message.meaning else deliveries_of(declared, message)
    copies = deliveries_of(declared, _on_arrival(declared, as_sent(copy, entity, consumer.name)))

    # If the app's code fails, the prediction or the app reports that.
    attempt = partial(AppCode.current().attempt, consumer.name)
    changed = set[str]()
    for original, arrived in zip(originals, copies, strict=False):
        before = attempt(partial(values_read, consumer, original))
        after = before and attempt(partial(values_read, consumer, arrived))
        if before and after:
            changed.update(name for name in before if before[name] != after.get(name))
    return [name for name in _HARMS if name in changed]


def _on_arrival(declared: Declared, sent: Delivery) -> Delivery:
    """Replace the original's system properties that the copy will have its own values for."""
    now = declared.consumer.clock.now()
    system = dict(sent.system_properties)
    for name in system.keys() & POSITIONS:
        position = system[name]
        system[name] = position + _LATER if isinstance(position, int) else f"{position!s}{_LATER}"

    if isinstance(declared, StreamConsumer):
        system |= {"x-opt-enqueued-time": now.isoformat(), "EnqueuedTimeUtc": now.replace(tzinfo=None).isoformat()}
        own_fields = {"message-id": sent.message_id, "subject": sent.subject, "content-type": sent.content_type}
        for name, value in own_fields.items():
            system.pop(name, None)
            if value:
                system[name] = value
    return replace(sent, enqueued_at=now, system_properties=system)


def values_read(consumer: Any, delivery: Delivery) -> dict[str, object]:
    """Read a delivery with the options of its own handler. Raises whatever the app's functions raise."""
    handler = consumer.handler_for(delivery)
    values: dict[str, object] = {"partition": named_partition(handler.partition(delivery), consumer.store)}
    if consumer.latest_state:
        return values | {"version": handler.function(handler.parse(delivery)).order}

    keyed = consumer.as_keyed(delivery)
    values["key"] = DeduplicationKey.of(consumer.name, keyed.source, handler.identity(keyed)).digest
    if versions := handler.versions:
        values["version"] = (version_or_time(versions.of(delivery)), versions.entity(delivery))
    return values
