"""Loads the Python blocks of a documentation page as one module."""

import re
import sys
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).parents[2]
_BLOCK = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def path_of(page: str) -> Path:
    """`page` is relative to docs/, or is README.md."""
    return ROOT / page if page == "README.md" else ROOT / "docs" / page


def source_of(page: str) -> str:
    """Return the page's Python blocks. Blank lines replace the prose, so that tracebacks show the page's line
    numbers."""
    text, source = path_of(page).read_text(encoding="utf-8"), ""
    for block in _BLOCK.finditer(text):
        source += "\n" * (text.count("\n", 0, block.start(1)) - source.count("\n")) + block[1]
    return source


def load(page: str) -> ModuleType:
    """Run the page and return it as a new module."""
    module = ModuleType("docs_" + re.sub(r"\W", "_", page))
    module.__file__ = str(path_of(page))
    sys.modules[module.__name__] = module  # dataclasses and pydantic resolve annotations there
    exec(compile(source_of(page), module.__file__, "exec"), vars(module))  # noqa: S102
    return module


def runnable_pages() -> list[str]:
    """Return every page that has a Python example."""
    docs = ROOT / "docs"
    pages = ["README.md", *sorted(path.relative_to(docs).as_posix() for path in docs.rglob("*.md"))]
    return [page for page in pages if "node_modules" not in page and source_of(page)]
