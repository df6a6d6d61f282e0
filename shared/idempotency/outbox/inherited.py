"""Keeps the library's own properties from passing from an incoming message to a published one.

They describe one message. On another, they would give it the wrong identity or address it to the wrong consumer.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from ..identity.delivery import Delivery, Property
from .messages import CAUSATION_ID, TRACE_PARENTS, OutboxMessage

_PREFIX = "idempotency."
_ADDRESSEE = "resubmittedTo"
_ORIGINAL = ("originalMessageId", "originalSource")
"""A resubmission sets these also without the prefix, but some producers use the same names for their own data."""
_RESERVED = frozenset(
    {
        _ADDRESSEE,
        "idempotency.resubmittedTo",
        "idempotency.originalMessageId",
        "idempotency.originalSource",
        "idempotency.systemProperties",
        "idempotency.positionEnqueuedAt",
        "idempotency.publishedIn",
    }
)
"""Other names with the prefix, such as a producer's `idempotency.key`, belong to the app."""
_REPLACES = "replacesMessageId"
"""It belongs to the library only in a resubmitted message."""


def without_inherited(message: OutboxMessage, incoming: Delivery) -> OutboxMessage:
    """Remove the library's properties that have the incoming message's value. A value that the handler chose stays."""
    if not message.properties:
        return message
    is_trusted_resend = any(each.resend_of for reading in incoming.legacy for each in reading)
    names = {*_library_names(incoming.properties), CAUSATION_ID, *TRACE_PARENTS}
    names.update(_ORIGINAL if is_trusted_resend else ())
    kept = {
        name: value
        for name, value in message.properties.items()
        if name not in names or name not in incoming.properties or value != incoming.properties[name]
    }
    if _is_resubmission(kept):  # They come from an earlier message, through a document.
        kept = without_library_properties(kept)
    return replace(message, properties=kept)


def without_library_properties(properties: Mapping[str, Property]) -> dict[str, Property]:
    """Remove the library's properties from a message whose cause is not at hand."""
    names = _library_names(properties)
    return {name: value for name, value in properties.items() if name not in names}


def _is_resubmission(properties: Mapping[str, Property]) -> bool:
    return _ADDRESSEE in properties or _PREFIX + _ADDRESSEE in properties


def _library_names(properties: Mapping[str, Property]) -> Collection[str]:
    names = set(_RESERVED)
    if _is_resubmission(properties):
        names.add(_REPLACES)
    has_only_unprefixed = _ADDRESSEE in properties and _PREFIX + _ADDRESSEE not in properties
    for name in _ORIGINAL:
        if name in properties and (has_only_unprefixed or properties[name] == properties.get(_PREFIX + name)):
            names.add(name)
    return names
