"""Reads forms: filters, and a body, which is replaced only if the operator changed it."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from ..operations.failed_messages import Selection

FILTERS = ("consumer", "reason", "message_id")


def selection(values: Mapping[str, object], names: frozenset[str] = frozenset()) -> Selection:
    """The `FILTERS` of a query or form. An empty one selects all."""
    consumer, reason, message_id = (str(values.get(name, "")) or None for name in FILTERS)
    return Selection(names=names, consumer=consumer, reason=reason, message_id=message_id)


@dataclass(frozen=True, slots=True)
class EditableBody:
    """A body as a page shows it."""

    text: str
    """What can be read of it."""
    digest: str | None
    """Goes with the form, to tell whether it was changed; None for a body that no form can hold."""

    @classmethod
    def of(cls, body: bytes) -> Self:
        """Any body."""
        try:
            text = body.decode()
        except UnicodeDecodeError:
            return cls(body.decode(errors="backslashreplace"), None)
        return cls(text, None if "\0" in text else _digest(text))


def edited_body(form: Mapping[str, object]) -> bytes | None:
    """The body that a person has written; None if it is as it was shown, or was not shown."""
    if "body" not in form or _digest(text := str(form["body"])) == form.get("digest"):
        return None
    return _lines(text).encode()


def _digest(text: str) -> str:
    return hashlib.sha256(_lines(text).encode()).hexdigest()


def _lines(text: str) -> str:
    """Forms end every line with CR LF, however it was."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
