"""JSON objects taken apart without losing how their values were written.

Parsing and writing anew would change numbers (19.990 to 19.99, long decimals through floats) and spacing; a slice of
the original text changes nothing.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

_SPACE = re.compile(r"[ \t\n\r]*")
"""White space as JSON knows it (RFC 8259, section 2)."""


@dataclass(frozen=True, slots=True)
class Element:
    """A JSON value, taken apart if it is an object."""

    text: str
    """As it was written."""
    values: Mapping[str, object]
    """An object's members; empty for any other value. Numbers are floats, for nothing is to be read from them."""
    texts: Mapping[str, str]
    """The exact text of each member's value."""
    repeated: bool = False
    """Whether a name stands there twice, so that readers differ in what it says."""


@dataclass(frozen=True, slots=True)
class Taken:
    """A JSON text taken apart."""

    elements: tuple[Element, ...]
    """Those of an array, or the one value that it is."""
    is_array: bool
    """Which of the two."""


def taken_apart(text: str, limit: int | None = None) -> Taken:
    """A JSON text as its elements. Stops after `limit`. `ValueError` or `RecursionError` for what is no JSON."""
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
    """A cursor over a JSON text. Values are skipped by the standard decoder; what stays is where they begin and end."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._decoder = json.JSONDecoder(parse_int=float)  # an int of more than 4,300 digits would be refused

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
