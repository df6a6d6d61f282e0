"""Code shared by the Service Bus and Event Hubs senders: batching by key, property encoding and error mapping."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ..idempotency import Outgoing, Property, SendRefusal, TransientFailure
from .sender import SendingRefused

_REFUSAL_RETRY_SECONDS = 3600.0
"""Seconds to keep retrying a refused message before it is parked, if the cause may be temporary.

A role assignment takes up to ten minutes to propagate (Microsoft Learn, "Troubleshoot Azure RBAC"), a deployment may
still create a missing entity, and an incident may end. A longer time delays the messages behind the refused one. A
shorter time parks messages that an operator must then resend.
"""
_BUSY_SECONDS = 10.0
"""How long to wait before retrying a broker that is busy or full (the same as `ServiceBusRetryPolicy` in .NET)."""

_REFUSALS = {
    "link:message-size-exceeded": SendRefusal.TOO_LARGE,
    "not-found": SendRefusal.NO_SUCH_DESTINATION,
    "resource-deleted": SendRefusal.NO_SUCH_DESTINATION,
    "unauthorized-access": SendRefusal.NOT_ALLOWED,
    "auth-failed": SendRefusal.NOT_ALLOWED,
    "argument-error": SendRefusal.UNSENDABLE,
    "argument-out-of-range": SendRefusal.UNSENDABLE,
    "decode-error": SendRefusal.UNSENDABLE,
    "invalid-field": SendRefusal.UNSENDABLE,
    "not-allowed": SendRefusal.UNSENDABLE,
    "not-implemented": SendRefusal.UNSENDABLE,
    # The broker returns these both for a message that it cannot process and when it is unhealthy.
    "internal-error": SendRefusal.REFUSED,
    "unknown-error": SendRefusal.REFUSED,
}
"""The refusal reason for each AMQP error condition, without its vendor prefix.

Any other condition is treated as transient. Sources: OASIS AMQP 1.0, part 2, 2.8, and Microsoft Learn, "AMQP errors in
Azure Service Bus".
"""
_PERMANENT = frozenset({SendRefusal.TOO_LARGE, SendRefusal.UNSENDABLE})
_BUSY = frozenset({"server-busy", "resource-limit-exceeded", "entity-disabled"})


def together[M](
    messages: Sequence[Outgoing], key: Callable[[Outgoing], object], form: Callable[[Outgoing], M]
) -> list[tuple[Outgoing, M]]:
    """Select the messages that have the same key as the first, in order, and convert each to the SDK's type.

    `form` does the conversion and raises `ValueError` for a message that the SDK cannot represent. The selection stops
    before such a message. If it is the first message, this function raises `SendingRefused`.
    """
    converted: list[tuple[Outgoing, M]] = []
    for message in messages:
        if key(message) != key(messages[0]):
            continue
        try:
            converted.append((message, form(message)))
        except ValueError as error:
            if converted:
                break  # a later call refuses this message, once it is the first
            raise SendingRefused(SendRefusal.UNSENDABLE, str(error)) from error
    return converted


def typed(properties: Mapping[str, Property]) -> dict[str | bytes, Any]:
    """Add AMQP types to application properties so that the SDKs encode them without loss.

    By default the SDKs encode every integer as a 32-bit `int`, and the Service Bus SDK converts bytes to a string.
    """
    return {name: _typed(value) for name, value in properties.items()}


def _typed(value: Property) -> object:
    match value:
        case bytes():
            return {"TYPE": "BINARY", "VALUE": value}
        case int() if not isinstance(value, bool):
            return {"TYPE": "LONG", "VALUE": value}
        case _:
            return value


def failure(destination: str, condition: str | None) -> SendingRefused | TransientFailure:
    """Map an AMQP error condition, without its vendor prefix, to an exception. None means that there was no
    response.
    """
    if condition in _REFUSALS:
        reason = _REFUSALS[condition]
        heals_within = 0.0 if reason in _PERMANENT else _REFUSAL_RETRY_SECONDS
        return SendingRefused(reason, f"{destination} returned {condition}.", heals_within=heals_within)
    retry_after = _BUSY_SECONDS if condition in _BUSY else None
    return TransientFailure(f"Sending to {destination}: {condition or 'no response'}.", retry_after=retry_after)


def token_refused(destination: str) -> SendingRefused:
    """Build the error for a rejected access token. The broker also rejects it if the destination does not exist."""
    return SendingRefused(
        SendRefusal.NOT_ALLOWED,
        f"{destination} does not exist, or the app may not send to it.",
        heals_within=_REFUSAL_RETRY_SECONDS,
    )
