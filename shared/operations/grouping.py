"""Decides which failures have the same cause."""

import re
from collections.abc import Iterable
from os.path import commonprefix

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


def cause_key(message: FailedMessage) -> tuple[str, str]:
    """The description of a `Failed` message names the exception and its line, and then retry counts after a `;`."""
    if message.reason == Reason.FAILED:
        return message.reason, message.description.partition(";")[0][:_LENGTH]
    return message.reason, pattern_of(cause_of(message.description), (message.message_id, *message.aliases))


def shared_text(messages: Iterable[FailedMessage]) -> str:
    """Return how all of these causes begin. The `;` is included, so that line 1 does not select line 12."""
    causes = [cause_of(each.description)[:_LENGTH] for each in messages]
    text, separator, _ = commonprefix(causes).partition(";")  # noqa: RUF071 - these are not paths
    return text + separator
