"""Loads the Python blocks of a documentation page as one module."""

import re
import sys
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).parents[2]
_BLOCK = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def path_of(page: str) -> Path:
    """Return the file of a page, which is given as "README.md" or as a path relative to docs/."""
    return ROOT / page if page == "README.md" else ROOT / "docs" / page


def source_of(page: str) -> str:
    """Return the page's Python blocks as one source text.

    Blank lines replace the prose, so that line numbers in tracebacks match the page.
    """
    text, source = path_of(page).read_text(encoding="utf-8"), ""
    for block in _BLOCK.finditer(text):
        source += "\n" * (text.count("\n", 0, block.start(1)) - source.count("\n")) + block[1]
    return source


def load(page: str) -> ModuleType:
    """Run the page's Python blocks as a new module, and return that module."""
    module = ModuleType("docs_" + re.sub(r"\W", "_", page))
    module.__file__ = str(path_of(page))
    # Register the module, because dataclasses and pydantic look it up to resolve annotations.
    sys.modules[module.__name__] = module
    exec(compile(source_of(page), module.__file__, "exec"), vars(module))  # noqa: S102
    return module


def runnable_pages() -> list[str]:
    docs = ROOT / "docs"
    pages = ["README.md", *sorted(path.relative_to(docs).as_posix() for path in docs.rglob("*.md"))]
    return [page for page in pages if "node_modules" not in page and source_of(page)]
