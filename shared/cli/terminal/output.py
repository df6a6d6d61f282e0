"""Prints a command's output, either as text with control characters escaped or as one JSON document."""

import json
import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TextIO

import click

from ...operations.text import escaped, plain
from .tables import lay_out, wrapped

_COLUMNS = "OPS_COLUMNS"
"""The environment variable that sets the width of tables, even in a pipe. The usual `COLUMNS` is not used, because GNU
readline sets it for every child process."""
_DEFAULT_WIDTH = 80


@dataclass(slots=True)
class Output:
    """Prints a command's output as text or as JSON.

    A command calls both the text methods and `json`. With --json, only the JSON is printed; without it, only the text.
    """

    as_json: bool = False
    stream: TextIO = field(default_factory=lambda: sys.stdout)
    """The real standard output. While the app's code can run, `sys.stdout` may be standard error."""
    _printed_json: bool = False
    warnings: list[str] = field(default_factory=list)
    """Every JSON document has these, so that a script need not search the text of a result."""

    def line(self, text: str = "") -> None:
        """Print one line without wrapping it. Line breaks in the text are escaped."""
        self.text(escaped(text))

    def paragraph(self, prefix: str, text: str) -> None:
        """Print `text` after `prefix`. On a terminal it is wrapped at spaces; in a pipe it is one line."""
        width = self._width()
        for line in [prefix + text] if width is None else wrapped(prefix, escaped(text), width):
            self.line(line)

    def text(self, text: str) -> None:
        """Print text that may have several lines."""
        if not self.as_json:
            click.echo(escaped(text.replace("\r\n", "\n"), keep="\n\t"), self.stream)

    def note(self, text: str) -> None:
        """Print one line to standard error, even with --json."""
        click.echo(escaped(text), err=True)

    def warn(self, text: str, *, in_text: bool = False) -> None:
        """Add a warning to the JSON's `warnings`, and print it: `in_text`, or else once to standard error."""
        is_new = text not in self.warnings
        if is_new:
            self.warnings.append(text)

        if in_text:
            self.paragraph("Warning: ", text)
        elif is_new:
            self.note(f"Warning: {text}")

    def table(self, columns: Sequence[str], rows: Iterable[Sequence[str]], *, optional: str = "") -> None:
        """Print a table. On a terminal its rows are fitted to the width; in a pipe each row is one line.

        The column that is named by `optional` is left out if no row has a value for it.
        """
        if self.as_json:
            return
        rows = list(rows)
        if optional and not any(row[columns.index(optional)] for row in rows):
            columns = ["" if column == optional else column for column in columns]
        cells = [[escaped(cell) for cell in row] for row in ([columns, *rows] if any(columns) else rows)]
        for line in lay_out(cells, self._width()):
            self.line(line)

    def json(self, document: Mapping[str, object]) -> None:
        """Print `document` and the warnings so far as JSON, if --json is set. Only the first call prints anything.

        Dataclasses become JSON objects, without the fields that are declared with `repr=False`.
        """
        if self.as_json and not self._printed_json:
            self._printed_json = True
            click.echo(json.dumps({**document, "warnings": self.warnings}, default=plain, indent=2), self.stream)

    def error(self, message: str) -> None:
        """Print an error to standard error. With --json, also print it as JSON, unless JSON was already printed."""
        self.note(f"Error: {message}")
        self.json({"error": message})

    @property
    def fits_width(self) -> bool:
        """Whether text is fitted to a terminal's width. In a pipe it is not."""
        return self._width() is not None

    def _width(self) -> int | None:
        if (width := os.environ.get(_COLUMNS, "")).isdecimal():
            return int(width)
        if not self.stream.isatty():
            return None
        try:
            return os.get_terminal_size(self.stream.fileno()).columns or _DEFAULT_WIDTH
        except OSError:
            return _DEFAULT_WIDTH
