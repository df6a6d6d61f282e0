"""Log records for effects (external calls) and expired claims. docs/reference/telemetry.md lists the fields."""

import json
import logging

from ..idempotency import ClaimLeft, EffectDone
from .bounded import Fields, bounded_id
from .ends import waits_for

type EffectEvent = EffectDone | ClaimLeft

_NEXT_STEP = {
    "person": (
        "The outcome of an external call is unknown, or the call completed but its result was never committed."
        " Run `effects list` (docs/effects.md)."
    ),
    "message": "If it is not redelivered, resubmit it. Completed calls are not repeated (docs/effects.md).",
}


def level(event: EffectEvent) -> int:
    """Return the log level. An expired claim is an error only if redelivering its message cannot resolve it."""
    match event:
        case EffectDone():
            return logging.INFO
        case ClaimLeft():
            return logging.ERROR if event.needs_a_person else logging.WARNING


def sentence(event: EffectEvent) -> str:
    """Return the log message. For an expired claim, it includes the operator's next step."""
    match event:
        case EffectDone():
            return f"{event.consumer}: effect {event.effect} {event.how} in {event.seconds:.2f} s (key {event.key})"
        case ClaimLeft():
            which, key = (json.dumps(bounded_id(text)) for text in (event.message_id, event.key))
            left = f"{which} (key {key}) started its effects and has been unfinished for {event.seconds:.0f} s"
            return f"{event.consumer}: {left}. {_NEXT_STEP[waits_for(event)]}"


def fields(event: EffectEvent) -> Fields:
    """Return the structured log fields of the event."""
    match event:
        case EffectDone():
            return {
                "consumer": event.consumer,
                "key": event.key,
                "effect": event.effect,
                "how": event.how,
                "seconds": round(event.seconds, 4),
            }
        case ClaimLeft():
            return {
                "consumer": event.consumer,
                "key": bounded_id(event.key),
                "messageId": bounded_id(event.message_id),
                "source": bounded_id(event.source),
                "waitsFor": waits_for(event),
                "seconds": round(event.seconds, 4),
            }
