"""Limits and quotes external text, such as message ids, before it goes into telemetry.

A message id is at most 128 characters in one protocol, but can be a megabyte in another. Logging it in full would add
ingestion cost for every delivery, and the log collector might truncate or drop the record.
"""

import json
from collections.abc import Mapping

type Fields = Mapping[str, str | int | float | None]
"""The structured fields of a log record."""

_MAX_ID_LENGTH = 256
"""The longest id in telemetry, in characters. It is twice the Service Bus limit for a message id."""
_MAX_TEXT_LENGTH = 1024
"""The maximum number of characters logged from an error message, or from the reason for rejecting a message.

Such a reason can list up to ten validation errors.
"""
_ELLIPSIS = "…"
_MAX_NAMES = 50
"""The limit on distinct values of one metric attribute.

Azure Monitor bills each value as a separate time series. A typical app stays below this limit.
"""
_OTHERS = "others"


def bounded_id(text: str | None) -> str | None:
    """Truncate an id to 256 characters."""
    return _bounded(text, _MAX_ID_LENGTH) if text is not None else None


def bounded_text(text: str) -> str:
    """Truncate a description or an error message to 1,024 characters."""
    return _bounded(text, _MAX_TEXT_LENGTH)


def quoted(value: str | float | None) -> str:
    """Write a value as JSON for a log line, and escape only quotes, backslashes and characters that are not printable.

    Text in any language stays readable, but no line break, bidirectional override or terminal code can forge a line.
    """
    text = json.dumps(value, ensure_ascii=False)
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else json.dumps(character)[1:-1] for character in text)


class FewNames:
    """Limits the cardinality of a metric attribute: names after the first 50 distinct ones are reported as `others`."""

    def __init__(self) -> None:
        self._known: set[str] = set()

    def __call__(self, name: str) -> str:
        """Return the truncated name, or `others` if the name is new and the limit has been reached."""
        shown = _bounded(name, _MAX_ID_LENGTH)
        if len(self._known) < _MAX_NAMES:
            self._known.add(shown)
        return shown if shown in self._known else _OTHERS


def _bounded(text: str, max_length: int) -> str:
    """Truncate the text. Lone surrogates are escaped, because UTF-8 cannot encode them."""
    shown = text[: max_length + 1].encode(errors="backslashreplace").decode()
    return shown if len(shown) <= max_length else shown[: max_length - 1] + _ELLIPSIS
