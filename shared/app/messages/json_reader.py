"""Parses JSON strictly. Errors give the cause, line and column, and never quote the content."""

import json
import re
from collections.abc import Callable
from math import isfinite
from typing import Any, NoReturn

_TOKEN = re.compile(r'(?P<string>"(?:[^"\\]|\\.)*+")(?P<colon>\s*+:)?|[{}]|NaN|-?Infinity|-?[0-9][0-9.eE+-]*+')
_CAUSES = {
    "Expecting value": "expected a value",
    "Expecting property name": "expected a field name in double quotes",
    "Expecting ','": "expected a comma or a closing bracket",
    "Expecting ':'": "expected a colon",
    "Extra data": "extra content after the first value",
    "Unterminated string": "unterminated string",
    "Invalid control character": "unescaped control character in a string",
    "Invalid \\": "invalid escape sequence",
    "Illegal trailing comma": "trailing comma",
}
_DATA_CONTRACT = b"http://schemas.microsoft.com/2003/10/Serialization"


class InvalidJson(ValueError):
    """The input is not exactly one JSON value in UTF-8."""


def finite_float(text: str) -> float:
    """Parse a number. Raises `ValueError` if it is too large for a float."""
    if not isfinite(number := float(text)):
        raise ValueError("number out of range")
    return number


def read_text(content: bytes) -> str:
    """Decode UTF-8, ignoring a byte order mark. Raises `ValueError` with the position of the first invalid byte."""
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        valid = error.object[: error.start].decode()
        raise ValueError(f"{_position(valid, len(valid))}: the encoding is not UTF-8") from None


def read_json(content: bytes, parse_float: Callable[[str], object] = finite_float, *, quote_names: bool = False) -> Any:
    """Parse JSON, rejecting duplicate fields, NaN and Infinity. Raises `InvalidJson`.

    With `quote_names`, the error includes the name of a duplicate field. Use it only for configuration files, because
    errors must not reveal the content of messages.
    """
    if cause := _other_format(content):
        raise InvalidJson(f"Invalid JSON at line 1, column 1: {cause}.")
    try:
        text = read_text(content)
    except ValueError as error:
        raise InvalidJson(f"Invalid JSON at {error}.") from None
    try:
        return json.loads(text, parse_float=parse_float, parse_constant=_no_constant, object_pairs_hook=_unique)
    except json.JSONDecodeError as error:
        offset, cause = _syntax_error(text, error)
    except (ValueError, ArithmeticError):
        offset, cause = _rejected_token(text, parse_float, quote_names)
    except RecursionError:
        offset, cause = 0, "the value is nested too deeply"
    raise InvalidJson(f"Invalid JSON at {_position(text, offset)}: {cause}.")


def is_binary(content: bytes) -> bool:
    """Whether the content begins like UTF-16 or UTF-32 without being so, as Confluent's serializers make it begin."""
    encoding = json.detect_encoding(content)
    try:
        content.decode(encoding)
    except UnicodeDecodeError:
        return not encoding.startswith("utf-8")
    return False


def _other_format(content: bytes) -> str | None:
    if content.startswith(b"@") and _DATA_CONTRACT in content[:100]:
        return "the content is a .NET DataContract; send the JSON as UTF-8 bytes"
    if content.startswith(b"\x1f\x8b"):
        return "the content is compressed with gzip"

    encoding = json.detect_encoding(content)
    if encoding.startswith("utf-8"):
        return None
    return (
        "the content is binary" if is_binary(content) else f"the encoding looks like {encoding[:6].upper()}, not UTF-8"
    )


def _no_constant(_name: str) -> NoReturn:
    raise ValueError


def _unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise ValueError
    return fields


def _syntax_error(text: str, error: json.JSONDecodeError) -> tuple[int, str]:
    before, after = text[: error.pos].rstrip(), text[error.pos :]
    if not after:
        return error.pos, "unexpected end of the content" if before else "the content is empty"
    if after.startswith(("//", "/*", "#")):
        return error.pos, "comments are not allowed"
    if before.endswith(",") and after[0] in "]}":  # Python 3.12's error does not mention the trailing comma
        return len(before) - 1, "trailing comma"
    return error.pos, next((cause for start, cause in _CAUSES.items() if error.msg.startswith(start)), "syntax error")


def _rejected_token(text: str, parse_float: Callable[[str], object], quote_names: bool) -> tuple[int, str]:
    """Return the offset and the cause of the duplicate field or invalid number that stopped the decoder.

    `json.loads` reports no position for these errors, so scan the text again. It is valid JSON up to the error.
    """
    objects: list[set[str]] = []
    for token in _TOKEN.finditer(text):
        if token[0] == "{":
            objects.append(set())
        elif token[0] == "}":
            objects.pop()
        elif token["colon"]:
            if (name := json.loads(token["string"])) in objects[-1]:
                return token.start(), f"duplicate field {name!r}" if quote_names else "duplicate field"
            objects[-1].add(name)
        elif token[0].endswith(("NaN", "Infinity")):
            return token.start(), "NaN and Infinity are not JSON numbers"
        elif not token["string"]:
            try:
                json.loads(token[0], parse_float=parse_float)
            except (ValueError, ArithmeticError):
                return token.start(), "number out of range"
    return 0, "unreadable value"


def _position(text: str, offset: int) -> str:
    line, column = text.count("\n", 0, offset) + 1, offset - text.rfind("\n", 0, offset)
    return f"line {line}, column {column}"
