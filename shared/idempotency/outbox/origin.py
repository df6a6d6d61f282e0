"""What causes the writes of a handler: the message it works on, and what of it travels on to whatever it causes."""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from ..identity.delivery import Delivery
from ..identity.keys import DeduplicationKey
from .messages import TRACE_PARENTS

_TRACE_PARENT = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")
"""W3C, "Trace Context", 3.2: what is none is not passed on."""
_LONGEST_CORRELATION_ID = 128
"""As Service Bus takes it of a message id ("Service Bus quotas"); longer ones are cut."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The message that a handler works on."""

    key: DeduplicationKey
    """The deduplication key, the same for every delivery."""
    partition: str
    """The marker's partition. The same key in another partition is another message."""
    delivery: Delivery
    """The current delivery."""
    traceparent: str | None
    """The trace that its handler runs in (W3C, "Trace Context"); None where there is none."""
    at: datetime
    """When its handler began."""

    @property
    def correlation_id(self) -> str | None:
        """The correlation id for outgoing messages and calls."""
        text = self.delivery.correlation_id or self.delivery.message_id or ""
        return text.encode(errors="backslashreplace").decode()[:_LONGEST_CORRELATION_ID] or None


def producers_trace(delivery: Delivery) -> str | None:
    """The trace context that the producer sent along; None where there is none."""
    for name in TRACE_PARENTS:
        found = delivery.properties.get(name)
        text = found.decode("ascii", errors="replace") if isinstance(found, bytes) else found
        if isinstance(text, str) and _TRACE_PARENT.fullmatch(text):
            return text
    return None


def downstream_headers(cause: Origin | Delivery | DeduplicationKey) -> Mapping[str, str]:
    """HTTP headers for an outgoing call: a stable, quoted `Idempotency-Key`, and tracing headers.

    Pass `work.origin`. With a `Delivery`, the key covers only source and message id, so two consumers would share it.
    Raises `NoStableKey` if the delivery has no usable id.
    """
    match cause:
        case DeduplicationKey():
            return {"Idempotency-Key": f'"{cause.digest}"'}
        case Delivery():
            key = DeduplicationKey.of("", cause.source, cause.message_id).digest
            trace, correlation = producers_trace(cause), cause.correlation_id or cause.message_id
        case Origin():
            key = hashlib.sha256(json.dumps([cause.partition, cause.key.digest]).encode()).hexdigest()[:40]
            trace, correlation = cause.traceparent, cause.correlation_id
    headers = {"Idempotency-Key": f'"{key}"', "traceparent": trace, "x-correlation-id": _header(correlation)}
    return {name: value for name, value in headers.items() if value}


def _header(text: str | None) -> str | None:
    """What a header can carry (RFC 9110, section 5.5): visible ASCII. Anything else is left out, and with it nothing
    that decides."""
    return text if text and text.isascii() and text.isprintable() else None
