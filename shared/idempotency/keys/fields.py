"""The values for `fingerprint=`, which select the fields that decide whether two messages with one id are copies."""

import json
import re
from collections.abc import Callable
from typing import Any

from ..delivery import Delivery
from ..diagnostics.mistakes import LikelyMistake
from ..errors import Malformed

type _Paths = list[tuple[str, ...]]

_BOUNDARY = re.compile(r'\s*multipart/.*;\s*boundary=(?:"([^"]+)"|([^;\s]+))', re.IGNORECASE)


def path_of(field: str) -> tuple[str, ...]:
    """Split a dotted path or a JSON Pointer (RFC 6901) into names. Raises `ValueError` for anything else."""
    if not isinstance(field, str) or not (field.startswith("/") or all(field.split("."))):
        raise ValueError(f"{field!r} is not a field. Use a dotted path such as 'source.lsn', or a JSON Pointer.")
    if field.startswith("/"):
        return tuple(step.replace("~1", "/").replace("~0", "~") for step in field[1:].split("/"))
    return tuple(field.split("."))


def json_of(body: bytes, number: Callable[[str], object] | None = None) -> Any:
    """Parse a JSON body. Raises `Malformed`, with a description that does not quote the body."""
    try:
        return json.loads(body.decode("utf-8-sig"), parse_float=number, parse_int=number, object_pairs_hook=_unique)
    except (ValueError, RecursionError) as error:
        raise Malformed(json_problem(error)) from None


def json_problem(error: ValueError | RecursionError) -> str:
    """Describe the cause and position of a parse error without quoting any content."""
    match error:
        case json.JSONDecodeError():
            return f"Invalid JSON at line {error.lineno}, column {error.colno}: {syntax_problem(error)}."
        case UnicodeDecodeError():
            return f"Invalid UTF-8 at byte {error.start}."
        case RecursionError():
            return "Invalid JSON: it is nested too deeply."
    return "Invalid JSON: a number is too long."


def syntax_problem(error: json.JSONDecodeError) -> str:
    """Return the error's text without the words that introduce its position, as in "string starting at"."""
    return error.msg.removesuffix(" at").removesuffix(" starting")


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise Malformed("Invalid JSON: an object has two fields with the same name.")
    return fields


class _Number(str):
    """Keeps a number as it was written, because a float could lose digits."""


class Ignore:
    """Compare the JSON body without these fields, which differ between copies: `Ignore("sentTime", "host")`.

    Fields are dotted paths or JSON Pointers. A path through an array applies to each element, and takes no index.
    """

    def __init__(self, *fields: str) -> None:
        self.paths = [path_of(field) for field in fields]

    def __call__(self, delivery: Delivery) -> bytes:
        return _selected(delivery.body, self.paths, include=False)


class Include:
    """Compare only these fields of the JSON body: `Include("message")`. `Include()` compares none of the body.

    If the library cannot check the names against a model, as when the handler takes a `dict`, a misspelt field is
    silently left out of the comparison. If a body has none of the named fields, the whole body is compared.
    """

    def __init__(self, *fields: str) -> None:
        self.paths = [path_of(field) for field in fields]

    def __call__(self, delivery: Delivery) -> bytes:
        return _selected(delivery.body, self.paths, include=True) if self.paths else b""


def without_boundary(delivery: Delivery) -> bytes | None:
    """Return a multipart body without its boundary, or None for any other body.

    Clients generate a new boundary for each attempt, so the boundary must not affect the fingerprint.
    """
    found = _BOUNDARY.match(delivery.content_type) if delivery.content_type else None
    if not found:
        return None

    parts = delivery.body.split(b"--" + (found[1] or found[2]).encode(errors="replace"))
    return b"".join(b"%d:%b" % (len(part), part) for part in parts)


def _selected(body: bytes, paths: _Paths, *, include: bool) -> bytes:
    """Return the part of the body to compare. A body that is not JSON has no fields, so it is returned whole."""
    try:
        value = json_of(body, _Number)
        if include:
            _refuse_indexes(value, paths)
            if not any(_has(value, path) for path in paths):
                return body
        return _write(value, paths, include).encode()
    except (Malformed, RecursionError):
        return body


def _refuse_indexes(value: Any, paths: _Paths) -> None:
    """Raise `LikelyMistake` for a path in which a number looks like an array index, but is read as a field's name.

    `BodyField` reads a number as an index. Doing so here would change the fingerprints of processed messages.
    """
    for path in paths:
        if any(map(str.isdecimal, path)) and _has_index(value, path):
            raise LikelyMistake(
                f"The path /{'/'.join(path)} in Include has an array index, so it selects nothing, and a different "
                "message could be skipped as a duplicate. Leave the index out: the path then applies to each element."
            )


def _has_index(value: Any, path: tuple[str, ...]) -> bool:
    """Whether a number in the path meets an array whose elements have no field of that name."""
    if not path:
        return False

    name = path[0]
    if isinstance(value, list):
        if value and name.isdecimal() and not _has(value, (name,)):
            return True
        return any(_has_index(item, path) for item in value)
    return isinstance(value, dict) and name in value and _has_index(value[name], path[1:])


def _has(value: Any, path: tuple[str, ...]) -> bool:
    if path and isinstance(value, list):
        return any(_has(item, path) for item in value)
    return not path or (isinstance(value, dict) and path[0] in value and _has(value[path[0]], path[1:]))


def _write(value: Any, paths: _Paths, include: bool) -> str:
    if isinstance(value, list):
        return f"[{','.join(_write(item, paths, include) for item in value)}]"
    if not isinstance(value, dict):
        return value if isinstance(value, _Number) else json.dumps(value)

    fields = []
    for name, field in value.items():
        below = [path[1:] for path in paths if path[0] == name]
        named = () in below
        if below and not named:
            fields.append(f"{json.dumps(name)}:{_write(field, below, include)}")
        elif named == include:
            fields.append(f"{json.dumps(name)}:{_write(field, [], False)}")
    return "{" + ",".join(fields) + "}"
