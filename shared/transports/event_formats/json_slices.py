"""Splits JSON into elements and fields while keeping the original text of each value.

Parsing and serializing again would change spacing and numbers: 19.990 would become 19.99, and long decimals would be
rounded to floats. A slice of the original text is exact.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

_SPACE = re.compile(r"[ \t\n\r]*")
"""JSON white space (RFC 8259, section 2)."""


@dataclass(frozen=True, slots=True)
class Element:
    """A JSON value and, if it is an object, its fields."""

    text: str
    """The original text."""
    values: Mapping[str, object]
    """The parsed fields; empty unless the value is an object. All numbers are floats, so use `texts` for exact ones."""
    texts: Mapping[str, str]
    """The original text of each field's value."""
    repeated: bool = False
    """Whether a field name occurs twice. JSON parsers disagree about which value then applies."""


@dataclass(frozen=True, slots=True)
class Taken:
    """A JSON text that has been split into its top-level elements."""

    elements: tuple[Element, ...]
    """The elements of an array, or the single top-level value of any other JSON text."""
    is_array: bool


def taken_apart(text: str, limit: int | None = None) -> Taken:
    """Split a JSON array into its first `limit` elements. Any other JSON value is returned as a single element.

    Raises `ValueError` or `RecursionError` for invalid JSON.
    """
    scan = _Scan(text)
    is_array = scan.take("[")

    elements: list[Element] = []
    if not is_array:
        elements.append(scan.element())
    elif not scan.take("]"):
        elements.append(scan.element())
        while scan.take(","):
            if len(elements) == limit:
                return Taken(tuple(elements), is_array)
            elements.append(scan.element())
        scan.expect("]")

    scan.end()
    return Taken(tuple(elements), is_array)


class _Scan:
    """A cursor over a JSON text. The standard decoder parses each value, and the cursor tracks its start and end."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._decoder = json.JSONDecoder(parse_int=float)  # int() would raise on a number of over 4,300 digits

    def element(self) -> Element:
        self._skip_space()
        begin = self._at
        if not self.take("{"):
            _, written = self._value()
            return Element(written, {}, {})

        values: dict[str, object] = {}
        texts: dict[str, str] = {}
        count = 0
        while not self.take("}"):
            if count:
                self.expect(",")
            name, _ = self._value()
            if not isinstance(name, str):
                raise json.JSONDecodeError("Expecting a field name", self._text, self._at)
            self.expect(":")
            values[name], texts[name] = self._value()
            count += 1

        return Element(self._text[begin : self._at], values, texts, count != len(values))

    def take(self, mark: str) -> bool:
        self._skip_space()
        if not self._text.startswith(mark, self._at):
            return False
        self._at += len(mark)
        return True

    def expect(self, mark: str) -> None:
        if not self.take(mark):
            raise json.JSONDecodeError(f"Expecting {mark!r}", self._text, self._at)

    def end(self) -> None:
        self._skip_space()
        if self._at != len(self._text):
            raise json.JSONDecodeError("Extra data", self._text, self._at)

    def _value(self) -> tuple[object, str]:
        self._skip_space()
        begin = self._at
        value, self._at = self._decoder.raw_decode(self._text, begin)
        return value, self._text[begin : self._at]

    def _skip_space(self) -> None:
        space = _SPACE.match(self._text, self._at)
        self._at = space.end() if space else self._at
