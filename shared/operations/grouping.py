"""Decides which failures have the same cause."""

import re
from collections.abc import Iterable

from ..idempotency import Reason
from .causes import cause_of
from .failed_messages import FailedMessage

_LENGTH = 200
_VALUE = re.compile(r"[\w.:+-]*\d[\w.:+-]*")
"""A word with a digit, which is probably an id, an amount or a time."""


def pattern_of(cause: str, ids: Iterable[str | None] = ()) -> str:
    """Remove what differs between messages that fail for the same cause. An exception's class is kept as it is."""
    name, colon, text = cause.partition(":")
    if not name.isidentifier():
        name, colon, text = "", "", cause
    for id in sorted(filter(None, ids), key=len, reverse=True):
        text = re.sub(rf"(?<!\w){re.escape(id)}(?!\w)", "#", text)
    return name + colon + _VALUE.sub("#", text[: 10 * _LENGTH])[:_LENGTH]


def exception_of(message: FailedMessage) -> str:
    """Return the exception and its line, without the retry counts that follow. Other reasons give an empty text."""
    return message.description.partition(";")[0][:_LENGTH] if message.reason == Reason.FAILED else ""


def cause_key(message: FailedMessage) -> tuple[str, str]:
    ids = (message.message_id, *message.aliases)
    return message.reason, exception_of(message) or pattern_of(cause_of(message.description), ids)
