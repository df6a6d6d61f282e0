"""Loads the Python blocks of a documentation page as one module."""

import re
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType

import pytest

ROOT = Path(__file__).parents[2]
_BLOCK = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_FILE = re.compile(r'^```python title="(\w+)\.py"\n(.*?)^```$', re.MULTILINE | re.DOTALL)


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


def files_of(page: str) -> dict[str, str]:
    """Return the source of each Python file that the page shows with a title, by module name."""
    return dict(_FILE.findall(path_of(page).read_text(encoding="utf-8")))


@contextmanager
def importable(files: dict[str, str]):
    """Let these modules be imported afresh, and forget them afterwards."""
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        for name, source in files.items():
            Path(folder, f"{name}.py").write_text(source, encoding="utf-8")
            patch.delitem(sys.modules, name, raising=False)
        try:
            yield
        finally:
            for name in files:
                sys.modules.pop(name, None)


def load(page: str) -> ModuleType:
    """Run the page's Python blocks as a new module, and return that module."""
    module = ModuleType("docs_" + re.sub(r"\W", "_", page))
    module.__file__ = str(path_of(page))
    # Register the module, because dataclasses and pydantic look it up to resolve annotations.
    sys.modules[module.__name__] = module
    with importable(files_of(page)):
        exec(compile(source_of(page), module.__file__, "exec"), vars(module))  # noqa: S102
    return module


def runnable_pages() -> list[str]:
    docs = ROOT / "docs"
    pages = ["README.md", *sorted(path.relative_to(docs).as_posix() for path in docs.rglob("*.md"))]
    return [page for page in pages if "node_modules" not in page and source_of(page)]
