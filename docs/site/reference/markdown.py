"""Writes the subset of Markdown that GitHub and the site render alike."""

import re
import textwrap
from collections.abc import Iterable, Sequence


def blocks(*texts: str) -> str:
    return "\n\n".join(filter(None, texts))


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def fill(text: str, width: int = 120) -> str:
    return textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if there are no rows.

    A `|` in a cell becomes "or", because the two renderers have no common way to escape it inside code.
    """
    lines = [[re.sub(r" ?\| ?", " or ", " ".join(cell.split())) for cell in row] for row in rows]
    return "\n".join(f"| {' | '.join(row)} |" for row in [header, ["---"] * len(header), *lines]) if lines else ""
