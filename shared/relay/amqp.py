"""What Service Bus and Event Hubs have in common: requests of one key, values of properties, reasons to refuse."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ..idempotency import Outgoing, Property, SendRefusal, TransientFailure
from .sender import SendingRefused

_MAY_HEAL_WITHIN = 3600.0
"""Seconds for which a refusal may be nobody's fault but the moment's: a role takes up to ten minutes to spread
(Microsoft Learn, "Troubleshoot Azure RBAC"), a deployment creates what is missing, an incident passes. Too long
delays what stands behind the message; too short parks what somebody has to send again by hand."""
_BUSY_SECONDS = 10.0
"""What a broker that is busy or full is left alone for (.NET SDK, `ServiceBusRetryPolicy`)."""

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
    # Said of a message that the broker cannot digest, and of a broker that is ill.
    "internal-error": SendRefusal.REFUSED,
    "unknown-error": SendRefusal.REFUSED,
}
"""By error condition without its vendor (OASIS AMQP 1.0, part 2, 2.8; Microsoft Learn, "AMQP errors in Azure Service
Bus"). Any other is trouble with the connection, or passes."""
_FOR_GOOD = frozenset({SendRefusal.TOO_LARGE, SendRefusal.UNSENDABLE})
_BUSY = frozenset({"server-busy", "resource-limit-exceeded", "entity-disabled"})


def together[M](
    messages: Sequence[Outgoing], key: Callable[[Outgoing], object], form: Callable[[Outgoing], M]
) -> list[tuple[Outgoing, M]]:
    """The first message and those of its key, in their order and in the SDK's form, which raises `ValueError` for what
    it cannot express. Raises `SendingRefused` when that is the first."""
    formed: list[tuple[Outgoing, M]] = []
    for message in messages:
        if key(message) != key(messages[0]):
            continue
        try:
            formed.append((message, form(message)))
        except ValueError as error:
            if formed:
                break  # its turn comes when it is the first
            raise SendingRefused(SendRefusal.UNSENDABLE, str(error)) from error
    return formed


def typed(properties: Mapping[str, Property]) -> dict[str | bytes, Any]:
    """Application properties as the SDKs encode them without loss.

    Left to themselves they make a 32-bit `int` of each whole number, and Service Bus's makes text of bytes.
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
    """What a broker's error condition, without its vendor, means for what was sent. None: it did not say."""
    if condition in _REFUSALS:
        reason = _REFUSALS[condition]
        heals_within = 0.0 if reason in _FOR_GOOD else _MAY_HEAL_WITHIN
        return SendingRefused(reason, f"{destination} returned {condition}.", heals_within=heals_within)
    retry_after = _BUSY_SECONDS if condition in _BUSY else None
    return TransientFailure(f"Sending to {destination}: {condition or 'no response'}.", retry_after=retry_after)


def token_refused(destination: str) -> SendingRefused:
    """The broker takes no token of ours for this destination. It does not say whether there is one."""
    return SendingRefused(
        SendRefusal.NOT_ALLOWED,
        f"{destination} does not exist, or the app may not send to it.",
        heals_within=_MAY_HEAL_WITHIN,
    )
