"""Parses the console's forms: the filters of a message list, and an operator's edits to a failed message."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from ..operations.environment.services import Services
from ..operations.errors import Gaps, InvalidRequest
from ..operations.failed_messages.edits import Edit
from ..operations.failed_messages.model import FailedMessage, FailedMessages, Selection
from ..operations.failed_messages.selection import find_selected

MAX_BODY = 2**20
"""The largest body, in bytes, that a page shows in full and allows to be edited."""
_CHOICES = {
    "new_id": "new message id",
    "partition_key": "partition key",
    "subject": "subject",
    "properties": "set properties",
    "remove_properties": "remove properties",
    "to": "successor",
    "beyond": "beyond retention",
}
"""The label of each field with which a resubmission can be changed. A preview shows the body as a diff."""


def filters_of(values: Mapping[str, object]) -> dict[str, str]:
    """Read the message filters from a query string or form. An empty filter matches every message."""
    return {name: str(values.get(name, "")).strip() for name in ("consumer", "reason", "message_id", "text")}


def page_number(query: Mapping[str, str]) -> int:
    """Read the `page` query parameter. An invalid value gives the first page."""
    asked = query.get("page", "")
    return max(int(asked), 1) if re.fullmatch(r"[0-9]{1,6}", asked) else 1


async def matching(
    services: Services, source: FailedMessages, filters: Mapping[str, str], gaps: Gaps
) -> Sequence[FailedMessage]:
    """Find the messages that match the filters. The list page and its actions for all select the same ones."""
    return await find_selected(services, source, selection_of(filters), gaps, partial=True)


def selection_of(filters: Mapping[str, str]) -> Selection:
    consumer, reason, message_id = (filters[name] or None for name in ("consumer", "reason", "message_id"))
    return Selection(consumer=consumer, reason=reason, message_id=message_id, cause=filters["text"] or None)


def choices_of(form: Mapping[str, str]) -> dict[str, str]:
    """Return the fields of a resubmission that the operator has filled in, by their labels."""
    return {label: form[name].strip() for name, label in _CHOICES.items() if form.get(name, "").strip()}


def edit_of(form: Mapping[str, object]) -> Edit:
    """Read the operator's changes to a message from a form, ignoring empty fields. Raises `InvalidRequest`."""

    def entries(field: str) -> list[str]:
        return [line.strip() for line in _lines(str(form.get(field, ""))).split("\n") if line.strip()]

    properties = {}
    for line in entries("properties"):
        name, equals, value = line.partition("=")
        if not name or not equals:
            raise InvalidRequest(f"Invalid property {line!r}. Write NAME=VALUE.")
        properties[name.strip()] = value.strip()
    return Edit(
        body=_edited_body(form),
        new_id=str(form.get("new_id", "")).strip() or None,
        partition_key=str(form.get("partition_key", "")).strip() or None,
        subject=str(form.get("subject", "")).strip() or None,
        properties=properties,
        remove_properties=tuple(entries("remove_properties")),
    )


@dataclass(frozen=True, slots=True)
class EditableBody:
    """A message body, prepared for display in the edit form."""

    text: str
    """The body as text, with invalid bytes escaped. A large body is truncated."""
    digest: str | None
    """A hash of `text`, submitted with the form to detect an edit. None if the body is too large or binary."""

    @classmethod
    def of(cls, body: bytes) -> Self:
        if len(body) > MAX_BODY:
            start = body[:MAX_BODY].decode(errors="backslashreplace")
            return cls(f"{start}\n({len(body) - MAX_BODY:,} more bytes)", None)
        try:
            text = body.decode()
        except UnicodeDecodeError:
            return cls(body.decode(errors="backslashreplace"), None)
        return cls(text, None if "\0" in text else _digest(text))


def _edited_body(form: Mapping[str, object]) -> bytes | None:
    """Return the body that the operator entered, or None if the form has no body or its text is unchanged."""
    if "body" not in form or _digest(text := str(form["body"])) == form.get("digest"):
        return None
    return _lines(text).encode()


def _digest(text: str) -> str:
    return hashlib.sha256(_lines(text).encode()).hexdigest()


def _lines(text: str) -> str:
    """Normalize line endings, because browsers submit every line break as CR LF."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
