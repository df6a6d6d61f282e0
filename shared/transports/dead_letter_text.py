"""Writes and reads the description of a dead letter, which ends with its fields as JSON.

The fields are no application properties. A producer could set those, and the commands of earlier releases would copy
them to a resubmitted message. The description is replaced whenever a message is dead-lettered, and is never copied.
"""

import json

from ..idempotency import Reason
from ..idempotency.diagnostics.description import Code, Description, described
from ..idempotency.diagnostics.old_texts import old_rejection
from ..idempotency.diagnostics.stored_descriptions import from_fields, parsed_fields, to_fields

_MAX_BYTES = 4096
"""The maximum length of a dead-letter description, taken from `MaxDeadLetterReasonLength` in the .NET SDK.

The SDK counts UTF-16 code units. This module counts UTF-8 bytes, which is safe because a text never has fewer bytes
than code units.
"""
_FIELDS_START = " [idempotency "
_DEFAULT_FIELDS = {"code": Code.OTHER}


def to_dead_letter(reason: str, text: str) -> str:
    """Return the description to send to Service Bus.

    Most of a handler's own texts are sent as they are. One gets fields only if it could be taken for the library's.
    """
    description = described(text).edited(_escaped)
    fields = to_fields(description)

    plain = _cut(description, _MAX_BYTES)
    read_back = from_dead_letter(reason, plain)
    if fields == _DEFAULT_FIELDS == to_fields(read_back) and read_back == plain:
        return plain

    # A field can quote the text, so it must not contain `_FIELDS_START`.
    encoded = json.dumps(fields, separators=(",", ":")).replace("[", r"\u005b")
    ending = f"{_FIELDS_START}{encoded}]"
    return _cut(description, _MAX_BYTES - len(ending)) + ending


def from_dead_letter(reason: str, stored: str) -> Description:
    """Separate a dead letter's text from its fields. Only the library's own reasons come with fields."""
    text, start, ending = stored.rpartition(_FIELDS_START)
    has_fields = start and ending.endswith("]") and reason in Reason
    description = from_fields(text, parsed_fields(ending[:-1])) if has_fields else None
    return old_rejection(reason, stored) if description is None else description


def _escaped(text: str) -> str:
    """Escape any lone surrogates, which UTF-8 cannot encode."""
    return text.encode(errors="backslashreplace").decode()


def _cut(text: str, size: int) -> str:
    return text.encode()[:size].decode(errors="ignore")
