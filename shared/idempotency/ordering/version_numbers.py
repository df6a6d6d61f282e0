"""Stores version numbers of up to 64 bits exactly, although Cosmos DB rounds integers above 2^53."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from ..storage.partition_key import MAX_EXACT_INTEGER

VERSION = "version"
"""The field of a document that holds its version."""
_SCHEMA = "versionSchema"
_AS_DIGITS = 2
"""Schema 2 stores the version as a string of digits. In a document without a schema, the version is a JSON number."""
_DIGITS = re.compile(r"-?[0-9]{1,20}")
_TIMESTAMP = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}")
_LIMIT = 2**64


def version_number(value: object) -> int | None:
    """Parse a whole number of up to 64 bits, or return None.

    A string of digits is accepted, because JSON producers write an int64 that way.
    """
    if isinstance(value, str) and _DIGITS.fullmatch(value):
        value = int(value)
    if isinstance(value, float) and value.is_integer() and abs(value) <= MAX_EXACT_INTEGER:
        value = int(value)
    return int(value) if isinstance(value, int) and not isinstance(value, bool) and abs(value) < _LIMIT else None


def version_or_time(value: object) -> int | None:
    """Like `version_number`, but also accept a datetime or its ISO 8601 form.

    A time becomes microseconds since 1970, which a double holds exactly until 2255. A time without an offset is taken
    as UTC, so that the result does not depend on the machine.
    """
    if isinstance(value, str) and _TIMESTAMP.match(value):
        with suppress(ValueError):
            value = datetime.fromisoformat(value)
    if not isinstance(value, datetime):
        return version_number(value)
    return round((value.replace(tzinfo=UTC) if value.utcoffset() is None else value).timestamp() * 1_000_000)


def version_fields(version: int) -> dict[str, Any]:
    """Return the document fields that store a version."""
    return {VERSION: version} if abs(version) <= MAX_EXACT_INTEGER else {VERSION: str(version), _SCHEMA: _AS_DIGITS}
