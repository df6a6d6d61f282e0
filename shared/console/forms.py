"""Parses the console's forms: the filters of a message list, and an operator's edits to a failed message."""

import asyncio
import base64
import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Self, cast

from aiohttp import web

from ..operations.errors import InvalidRequest
from ..operations.failed_messages.copies.edits import Edit
from ..operations.failed_messages.model import Selection
from ..operations.times import parse_age

if TYPE_CHECKING:
    from multidict import MultiDict

MAX_BODY = 2**20
"""The largest body, in bytes, that a page shows in full and allows to be edited."""
TOO_LARGE = f"The file is larger than {MAX_BODY // 2**20} MiB. Pass it to `resubmit --body` instead."
_FILTERS = {
    "consumer": "consumer",
    "reason": "reason",
    "message_id": "message id",
    "text": "cause",
    "older_than": "older than",
    "younger_than": "younger than",
}
"""The label of each field that selects the messages for an action."""
_EDITS = {
    "new_id": "new message id",
    "partition_key": "partition key",
    "subject": "subject",
    "properties": "set properties",
    "remove_properties": "remove properties",
    "to": "successor",
    "beyond": "beyond retention",
}
"""The label of each field with which a resubmission can be changed. A preview shows the body as a diff."""


async def posted(request: web.Request) -> "MultiDict[str]":
    """Read a form. A chosen file becomes the field `encoded_body`, which a later page can send again as text."""
    fields = (await request.post()).copy()
    chosen = fields.pop("file", None)
    if isinstance(chosen, web.FileField):
        content = await asyncio.to_thread(_content_of, chosen)
        fields["encoded_body"] = base64.urlsafe_b64encode(content).decode()

    if not all(isinstance(value, str) for value in fields.values()):
        raise InvalidRequest("Only the field `file` takes a file.")
    return cast("MultiDict[str]", fields)


def _content_of(chosen: web.FileField) -> bytes:
    chosen.file.seek(0)
    content = chosen.file.read(MAX_BODY + 1)
    if len(content) > MAX_BODY:
        raise InvalidRequest(TOO_LARGE)
    return content


def filters_of(values: Mapping[str, str]) -> dict[str, str]:
    """Read the message filters from a query string or form. An empty filter matches every message."""
    return {name: values.get(name, "").strip() for name in (*_FILTERS, "settled")}


def page_number(query: Mapping[str, str]) -> int:
    """Read the `page` query parameter. An invalid value gives the first page."""
    asked = query.get("page", "")
    return max(int(asked), 1) if re.fullmatch(r"[0-9]{1,6}", asked) else 1


def selection_of(filters: Mapping[str, str]) -> Selection:
    """Raises `InvalidRequest` for an invalid age."""
    return Selection(
        consumer=filters["consumer"] or None,
        reason=filters["reason"] or None,
        message_id=filters["message_id"] or None,
        cause=filters["text"] or None,
        older_than=_age(filters["older_than"]),
        younger_than=_age(filters["younger_than"]),
        settled=bool(filters["settled"]),
    )


def _age(text: str) -> timedelta | None:
    try:
        return parse_age(text) if text else None
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


def choices_of(form: Mapping[str, str], *, with_filters: bool, with_edits: bool) -> dict[str, str]:
    """Return the filled-in fields that apply to an action on messages, by their labels."""
    labels = (_FILTERS if with_filters else {}) | (_EDITS if with_edits else {})
    return {label: form[name].strip() for name, label in labels.items() if form.get(name, "").strip()}


def edit_of(form: Mapping[str, str]) -> Edit:
    """Read the operator's changes to a message from a form, ignoring empty fields. Raises `InvalidRequest`."""

    def entries(field: str) -> list[str]:
        return [line.strip() for line in _lines(form.get(field, "")).split("\n") if line.strip()]

    properties = {}
    for line in entries("properties"):
        name, equals, value = line.partition("=")
        if not name or not equals:
            raise InvalidRequest(f"Invalid property {line!r}. Write NAME=VALUE.")
        properties[name.strip()] = value.strip()
    return Edit(
        body=_edited_body(form),
        new_id=form.get("new_id", "").strip() or None,
        partition_key=form.get("partition_key", "").strip() or None,
        subject=form.get("subject", "").strip() or None,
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


def _edited_body(form: Mapping[str, str]) -> bytes | None:
    """Return the body that the operator has typed or chosen, or None if it is unchanged."""
    text = form.get("body", "")
    is_typed = "body" in form and _digest(text) != form.get("digest")
    if "encoded_body" not in form:
        return _lines(text).encode() if is_typed else None

    if is_typed:
        raise InvalidRequest("The body was edited, and a file was chosen too. Keep only one of them.")
    try:
        return base64.urlsafe_b64decode(form["encoded_body"])
    except ValueError:
        raise InvalidRequest("The chosen file did not arrive intact. Choose it again.") from None


def _digest(text: str) -> str:
    return hashlib.sha256(_lines(text).encode()).hexdigest()


def _lines(text: str) -> str:
    """Normalize line endings, because browsers submit every line break as CR LF."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
