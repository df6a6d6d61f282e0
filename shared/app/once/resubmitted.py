"""Shows `identity` and `fingerprint` the original id of a Service Bus message that an operator has resubmitted.

A copy for one consumer gets a new id, and a topic delivers it to every subscription. A `once` function cannot skip it
because of its properties, as a consumer does: the function may not have run yet, and new messages can inherit them.

The copy of a `once` function's own parked message or dead letter can get a UUID instead, which the function may parse.
"""

import re
from collections.abc import Mapping
from typing import Any

from ...transports.resubmission import MESSAGE_ID
from .frameworks import is_from

COPY_OF = "idempotency.copyOf"
"""The property of such a copy that holds the copy's id, a space, and the original id.

It names the copy, so it has no effect on another message that inherits it.
"""
_COPY_ID = re.compile("resubmitted-[0-9a-f]{40}")


def original_id(message_id: str | None, properties: Mapping[Any, object]) -> str | None:
    """Return the id that a copy replaces. Any other message keeps its own id, whatever properties it has."""
    if not isinstance(message_id, str):
        return message_id
    if _COPY_ID.fullmatch(message_id):
        original = _text_of(properties, MESSAGE_ID)
        return message_id if original is None else original

    copy_id, _, original = (_text_of(properties, COPY_OF) or "").partition(" ")
    return original if original and copy_id == message_id else message_id


def _text_of(properties: Mapping[Any, object], name: str) -> str | None:
    # The messages of the Service Bus SDK have bytes in place of text.
    value = properties.get(name) or properties.get(name.encode())
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return value if isinstance(value, str) else None


def with_original_id(message: Any) -> Any:
    """Return a view of a copy that has the original `message_id`, and any other argument unchanged."""
    if not is_from(message, "azure") or not hasattr(message, "message_id"):
        return message

    message_id = original_id(message.message_id, getattr(message, "application_properties", None) or {})
    return message if message_id == message.message_id else _View(message, message_id)


class _View:
    """The id of a trigger's message is read-only, and the function must still get the message as it arrived."""

    def __init__(self, message: object, message_id: str | None) -> None:
        self._message = message
        self.message_id = message_id

    def __getattr__(self, name: str) -> Any:
        return getattr(self._message, name)

    def __str__(self) -> str:
        """The Service Bus SDK returns the body."""
        return str(self._message)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """A helper that several triggers call may choose the id with `isinstance`."""
        return type(self._message)
