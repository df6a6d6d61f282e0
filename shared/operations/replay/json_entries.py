"""Splits a JSON file into entries (lines, array elements or objects) without loading the whole file into memory."""

import io
import json
import re
from collections.abc import Iterator
from itertools import count
from typing import BinaryIO, TextIO

from .records import Damaged

_CHUNK = 2**16
_BLANK = " \t\r\n\ufeff\x1a"
"""Characters that count as whitespace. Concatenated files can contain byte order marks and, on Windows, a Ctrl-Z."""
_CONTENT = re.compile(f"[^{_BLANK}]")
_MULTILINE = re.compile(r'\[\s*[{\]]|\{[ \t]*[\r\n]\s*"')
"""The start of an array of objects, or of an indented object."""


def entries_in(file: BinaryIO, limit: int, encoding: str | None = None) -> Iterator[tuple[int, str]]:
    """Yield the line number and text of each JSON line, array element or indented object. Raises `Damaged`.

    An entry of more than `limit` characters may be truncated. Invalid bytes are decoded as surrogates. `encoding` is
    ignored if the file starts with a byte order mark or is detected as UTF-16 or UTF-32.
    """
    head = file.read(_CHUNK)
    file.seek(0)
    detected = json.detect_encoding(head)
    encoding = encoding if encoding and detected == "utf-8" else detected
    start = head.decode(encoding, "replace").lstrip(_BLANK)
    newline = "\r" if "\r" in start and "\n" not in start else "\n"
    text = io.TextIOWrapper(file, encoding, "surrogateescape", newline)
    try:
        yield from _Values(text, limit, newline) if _MULTILINE.match(start) else _lines(text, limit, newline)
    except UnicodeError as error:
        raise Damaged(f"The file is truncated, or is not valid {encoding}.") from error
    finally:
        if not file.closed:
            text.detach()  # Keep the text wrapper from closing the file, which belongs to the caller.


def _lines(text: TextIO, limit: int, newline: str) -> Iterator[tuple[int, str]]:
    for number in count(1):
        line = rest = text.readline(limit + 1)
        if not line:
            return
        while rest and not rest.endswith(newline):
            rest = text.readline(_CHUNK)
        if len(line) > limit:
            yield number, line
        elif _CONTENT.search(line):
            yield number, line.lstrip("\ufeff").rstrip(_BLANK)


class _Values:
    """Iterates over consecutive JSON values, yielding the elements of a top-level array one by one.

    A syntax error ends the iteration, because the start of the next value cannot be found.
    """

    def __init__(self, text: TextIO, limit: int, newline: str) -> None:
        self._text, self._limit, self._newline = text, limit, newline
        self._buffer, self._at, self._line = "", 0, 1
        # The decoder is used only to find where a value ends. These hooks avoid building large integers and dicts.
        self._decoder = json.JSONDecoder(parse_int=float, object_pairs_hook=len)

    def __iter__(self) -> Iterator[tuple[int, str]]:
        while self._peek():
            if not self._take("["):
                yield self._value()
                continue
            while not self._take("]"):
                yield self._value()
                if not self._take(",") and self._peek() != "]":
                    raise Damaged("Invalid JSON: expecting ',' or ']'.", self._line)

    def _value(self) -> tuple[int, str]:
        while True:
            try:
                _, end = self._decoder.raw_decode(self._buffer, self._at)
            except RecursionError as error:
                raise Damaged("The JSON is nested too deeply.", self._line) from error
            except json.JSONDecodeError as error:
                line = self._line + self._buffer.count(self._newline, self._at, error.pos)
                in_whole_line = self._buffer.find(self._newline, error.pos) >= 0
                if not in_whole_line and len(self._buffer) - self._at > self._limit:
                    cause = f"The entry is invalid JSON, or longer than {self._limit:,} characters."
                    raise Damaged(cause, self._line) from error
                if in_whole_line or not self._fill():
                    raise Damaged(f"Invalid JSON: {error.msg.removesuffix(' at')}.", line) from error
            else:
                entry = self._line, self._buffer[self._at : end]
                self._advance(end)
                return entry

    def _take(self, mark: str) -> bool:
        if found := self._peek() == mark:
            self._at += 1
        return found

    def _peek(self) -> str:
        """Skip whitespace and return the next character without consuming it. Returns "" at the end of the file."""
        while not (found := _CONTENT.search(self._buffer, self._at)):
            self._advance(len(self._buffer))
            if not self._fill():
                return ""
        self._advance(found.start())
        return found[0]

    def _advance(self, to: int) -> None:
        self._line += self._buffer.count(self._newline, self._at, to)
        self._at = to

    def _fill(self) -> bool:
        rest = self._buffer[self._at :]
        more = self._text.read(max(_CHUNK, min(len(rest), self._limit - len(rest))))
        self._buffer, self._at = rest + more, 0
        return bool(more)
