"""Converts a description's fields to and from the JSON that is stored beside its text."""

import json
from collections.abc import Mapping
from contextlib import suppress

from .description import Code, Description, described
from .old_texts import old_logged_error

_MAX_FIELD_BYTES = 1_000
"""A field with more JSON is not stored, so that its reader falls back on the longer form of the text."""

type Fields = dict[str, str | int]


def to_fields(text: str) -> Fields:
    """Return the code, and the shorter forms that differ. One that is the start of the text is stored as its length."""
    description = described(text)
    fields: Fields = {"code": description.code.value}

    forms = (("summary", description.summary, description), ("fault", description.fault, description.summary))
    for name, form, longer_form in forms:
        value = len(form) if description.startswith(form) else form
        if form != longer_form and len(json.dumps(value)) <= _MAX_FIELD_BYTES:
            fields[name] = value
    return fields


def from_fields(text: str, fields: Mapping[str, object]) -> Description | None:
    """Return None for a record without a code. A code of a later release counts as `OTHER`."""
    code = fields.get("code")
    if not (code and isinstance(code, str)):
        return None

    def form(name: str) -> str | None:
        value = fields.get(name)
        if isinstance(value, int):
            return text[:value]
        return value if value and isinstance(value, str) else None

    return Description(text, Code(code) if code in Code else Code.OTHER, summary=form("summary"), fault=form("fault"))


def from_log(text: str, fields: Mapping[str, object]) -> Description:
    """Read the `error` or the `description` of a log record with these fields."""
    description = from_fields(text, fields)
    return old_logged_error(text) if description is None else description


def parsed_fields(stored: object) -> Mapping[str, object]:
    """Parse fields that are stored as text. Anything but a JSON object has none."""
    with suppress(ValueError, RecursionError):
        if isinstance(stored, str) and isinstance(fields := json.loads(stored), dict):
            return fields
    return {}
