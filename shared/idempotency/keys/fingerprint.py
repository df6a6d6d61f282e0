"""A fingerprint is a versioned hash of a message's content. It distinguishes a duplicate from a reused id.

A JSON body is first converted to its canonical form, without using floats. Key order, white space and the notation of
numbers (10, 10.0, 1e1) therefore do not affect the hash, but the smallest difference in a value does. A body without a
canonical form is hashed as raw bytes, and the form is stored with the hash. Envelope values, such as a CloudEvent's
type, are hashed before the body.
"""

import asyncio
import codecs
import hashlib
import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, lru_cache
from json.encoder import encode_basestring as _quoted
from operator import itemgetter, methodcaller
from typing import Any, NoReturn

from ..database.flattening import are_many_dicts
from ..delivery import Property

OF_BODY = 1
_OF_MEANING_AND_BODY = 2
"""The format versions. Version 1 hashes only the body, and version 2 also hashes envelope values."""
INLINE_BYTES = 32 * 1024
"""A body of up to this many bytes is hashed on the event loop, which takes at most 2 ms. A thread costs 0.1 ms."""


class Form(StrEnum):
    """The form in which a body was hashed."""

    JSON = "json"
    RAW = "raw"


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """A hash of a message's content. Equal JSON values have equal fingerprints."""

    form: Form
    """Whether the canonical JSON form or the raw bytes were hashed."""
    hash: str
    """The SHA-256 digest in hexadecimal."""
    version: int = OF_BODY
    """The format version. Fingerprints of different versions are never equal."""

    @classmethod
    def of(cls, body: bytes, meaning: Sequence[Property] = ()) -> "Fingerprint":
        """Fingerprint any body, with optional envelope values. Never raises."""
        try:
            form = Form.JSON
            content = canonical(body)
        except (ValueError, RecursionError):  # The body is not JSON or has no canonical form.
            form = Form.RAW
            content = body

        if not meaning:
            return cls(form, hashlib.sha256(content).hexdigest())

        framed = b"".join(map(_framed, meaning))
        digest = hashlib.sha256(b"%d," % len(meaning) + framed + content).hexdigest()
        return cls(form, digest, _OF_MEANING_AND_BODY)

    @classmethod
    async def of_any_size(cls, body: bytes, meaning: Sequence[Property] = ()) -> "Fingerprint":
        """Like `of`, but hashes a large body in a thread."""
        if len(body) <= INLINE_BYTES:
            return cls.of(body, meaning)
        return await asyncio.to_thread(cls.of, body, meaning)

    def of_same_form(self, body: bytes) -> "Fingerprint":
        """Return the version 1 fingerprint of a body, in a form that can be compared with this fingerprint.

        The form matters because earlier releases hashed JSON with a byte order mark as raw bytes.
        """
        return Fingerprint(Form.RAW, hashlib.sha256(body).hexdigest()) if self.form is Form.RAW else self.of(body)

    def __str__(self) -> str:
        return f"{self.form}.v{self.version}:{self.hash}"

    @classmethod
    def from_text(cls, text: str) -> "Fingerprint":
        """Read what `str()` wrote. Raises `ValueError` for any other text."""
        kind, _, digest = text.partition(":")
        form, _, version = kind.partition(".v")
        return cls(Form(form), digest, int(version))


def _framed(part: Property) -> bytes:
    """Prefix an envelope value with its type and length, so that different lists never give the same bytes."""
    data = part if isinstance(part, bytes) else str(part).encode(errors="surrogatepass")
    return f"{type(part).__name__}:{len(data)}:".encode() + data


# Converts JSON to a canonical form. Two texts have the same canonical form exactly if their values are equal.
#
# Object members are sorted, white space is removed, and a number is written as its digits and a power of ten, without
# conversion to a float. This code runs for every delivery. It therefore leaves as much as possible to Python's C code,
# and computes the layout only once for objects that have the same members.

_MAX_DEPTH = 64
"""JSON that is nested deeper has no canonical form.

The limit is fixed, because Python's own recursion limit depends on the depth of the caller's stack.
"""
_MAX_INT_DIGITS = 640
"""Python parses an integer with this many digits, however its limit is configured.

The source is "Integer string conversion length limitation" in the Python documentation.
"""
_SHORT_TEXT = 4096
"""Layouts are cached across texts of up to this many characters, because small messages of the same kind recur."""
_LONG_TEXT = 256 * 1024
"""The maximum number of characters for the fast decoder, which blocks other threads for about 5 ms at this length.

The decoder for longer texts calls Python code for each object, which lets other threads run.
"""

type _NumberParts = tuple[str, str, str]
"""A number literal, split into the text before the decimal point, the point itself, and the text after the point."""
type _Layout = tuple[str, Callable[[dict[str, Any]], Iterable[Any]]]
"""A template for objects with the same members, and a function that returns their values in the template's order."""


def canonical(body: bytes) -> bytes:
    """Return the canonical form of a body. Raises `ValueError` or `RecursionError` if the body has none.

    A leading byte order mark is ignored (RFC 8259, section 8.1).
    """
    text = body.removeprefix(codecs.BOM_UTF8).decode()
    layout = _cached_layout if len(text) <= _SHORT_TEXT else cache(_layout)

    if "\\" not in text and len(text) <= _LONG_TEXT:
        try:
            written = _Writer(layout, escapes=False).write(_FAST_DECODER.decode(text))
        except ValueError:  # The text is not JSON, or has an integer that is too long for Python.
            pass
        else:
            # The fast decoder drops a repeated member, so the output would have fewer colons than the input.
            if written.count(":") == text.count(":"):
                return written.encode()

    return _Writer(layout, escapes=True).write(_STRICT_DECODER.decode(text)).encode()


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


def _object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Build an object. Raises `ValueError` for a repeated name, whose meaning is undefined (RFC 8259, section 4)."""
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("repeated member name")
    return members


def _integer(literal: str) -> int | _NumberParts:
    return int(literal) if len(literal) <= _MAX_INT_DIGITS else _split_number(literal)


_split_number = methodcaller("partition", ".")
_FAST_DECODER = json.JSONDecoder(parse_float=_split_number, parse_constant=_reject_constant)
_STRICT_DECODER = json.JSONDecoder(
    parse_float=_split_number, parse_int=_integer, parse_constant=_reject_constant, object_pairs_hook=_object
)


class _Writer:
    """Writes the values of one text. It compares exact types, because the decoder never returns subclasses."""

    __slots__ = ("_escapes", "_layout")

    def __init__(self, layout: Callable[[tuple[str, ...]], _Layout], *, escapes: bool) -> None:
        """`escapes` says whether the strings may contain characters that JSON must escape."""
        self._layout = layout
        self._escapes = escapes

    def write(self, value: object) -> str:
        return self._write_each((value,), _MAX_DEPTH)[0]

    def _write_each(self, values: Iterable[Any], levels: int) -> list[str]:
        """Return the canonical text of each value. `levels` is the remaining nesting depth."""
        escapes = self._escapes
        other = self._write_other

        # This is one expression, because it runs for every value of every body.
        return [
            (_quoted(value) if escapes else f'"{value}"')
            if (kind := type(value)) is str
            else f"{value}e0"
            if kind is int and value % 10
            else _number(value)
            if kind is tuple
            else "null"
            if value is None
            else other(value, levels)
            for value in values
        ]

    def _write_other(self, value: Any, levels: int) -> str:
        kind = type(value)
        if kind is int:
            digits = str(value)
            significant = digits.rstrip("0")
            return f"{significant}e{len(digits) - len(significant)}" if value else "0"
        if kind is bool:
            return "true" if value else "false"

        if not value:
            return "{}" if kind is dict else "[]"
        if not levels:
            raise ValueError("nested too deeply")

        if kind is list:
            return "[" + ",".join(self._write_items(value, levels - 1)) + ",]"
        template, members = self._layout(tuple(value))
        return template % tuple(self._write_each(members(value), levels - 1))

    def _write_items(self, values: Sequence[Any], levels: int) -> list[str]:
        """Work like `_write_each`, but write many objects with the same members one column at a time."""
        if not (are_many_dicts(values) and values[0] and levels and {*map(len, values)} == {len(values[0])}):
            return self._write_each(values, levels)

        try:
            columns = [[value[name] for value in values] for name in sorted(values[0])]
        except KeyError:  # An object has other members than the first.
            return self._write_each(values, levels)

        template, _ = self._layout(tuple(values[0]))
        written = [self._write_items(column, levels - 1) for column in columns]
        return [template % row for row in zip(*written, strict=True)]


def _layout(names: tuple[str, ...]) -> _Layout:
    ordered = sorted(names)
    template = "".join([_quoted(name).replace("%", "%%") + ":%s," for name in ordered])
    return "{" + template + "}", itemgetter(*ordered) if len(ordered) > 1 else lambda only: (only[ordered[0]],)


_cached_layout = lru_cache(maxsize=256)(_layout)


def _number(parts: _NumberParts) -> str:
    """Write a number of any length as its sign, its digits without leading or trailing zeros, and a power of ten."""
    whole, _, fraction = parts
    if fraction.isdecimal() and fraction[-1] != "0" and whole[-1] != "0":  # Most numbers take this path.
        return f"{whole}{fraction}e-{len(fraction)}"

    power = ""
    if not fraction.isdecimal():  # The number has no fraction, or has an exponent.
        mantissa, _, power = "".join(parts).lower().partition("e")
        whole, _, fraction = mantissa.partition(".")

    digits = whole + fraction
    significant = digits.rstrip("0")
    exponent = len(digits) - len(significant) - len(fraction)

    if significant[:1] in "-0":  # This test is also true for an empty string.
        significant = significant.lstrip("-0")
        if not significant:
            return "0"
        if whole[0] == "-":
            significant = "-" + significant

    return f"{significant}e{exponent + int(power) if power else exponent}"
