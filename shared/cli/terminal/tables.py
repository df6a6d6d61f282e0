"""Lays out the rows of a table as lines of text. No word is ever split, so names and ids can be copied in one piece."""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate

from rich.cells import cell_len

_GAP = "  "
_INDENT = "    "
_WORD = re.compile(r" *[^ ]+")


def lay_out(rows: Sequence[Sequence[str]], width: int | None) -> Iterator[str]:
    """Yield the lines of a table. Without a `width`, each row is one line.

    If the rows are too wide, the last column wraps in place, provided that it gets half of the width. Otherwise the
    columns that fit stay aligned, and the other cells of each row follow on an indented line, aligned by the same rule.
    """
    columns = [column for column in zip(*rows, strict=True) if any(column)]
    widths = [max(map(cell_len, column)) for column in columns]
    starts = [0, *accumulate(each + len(_GAP) for each in widths)]
    fitting = max(1, sum(width is None or start - len(_GAP) <= width for start in starts[1:]))
    last_on_second_line = len(_INDENT) + starts[-2] - starts[fitting] if columns else 0

    def aligned(row: Sequence[str], start: int, end: int) -> str:
        return "".join(row[at] + " " * (widths[at] - cell_len(row[at])) + _GAP for at in range(start, end))

    for row in zip(*columns, strict=True):
        line = aligned(row, 0, fitting)
        rest = _GAP.join(filter(None, row[fitting:]))
        if width is None or not rest:
            yield line.rstrip()
        elif fitting == len(columns) - 1 and starts[fitting] <= width // 2:
            yield from wrapped(line, rest, width)
        elif last_on_second_line <= width // 2:
            yield line.rstrip()
            yield from map(str.rstrip, wrapped(_INDENT + aligned(row, fitting, len(row) - 1), row[-1], width))
        else:
            yield line.rstrip()
            yield from wrapped(_INDENT, rest, width)


def wrapped(prefix: str, text: str, width: int) -> Iterator[str]:
    """Wrap `text` at spaces, after `prefix` and indented as far. A word that is too long exceeds the width."""
    first, *others = _WORD.findall(text) or [""]
    line, indent = prefix + first, " " * cell_len(prefix)
    for word in others:
        if cell_len(line + word) > width:
            yield line
            line = indent + word.lstrip()
        else:
            line += word
    yield line
