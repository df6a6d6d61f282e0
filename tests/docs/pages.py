"""Loads the Python blocks of a documentation page as one module.

A guide's code is appended to the tutorial's app, unless the page creates an app of its own.
"""

import re
import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType

import pytest

ROOT = Path(__file__).parents[2]
TUTORIAL = "getting-started.md"
_BLOCK = re.compile(r'^```python(?: title="function_app\.py")?\n(.*?)^```$', re.MULTILINE | re.DOTALL)
_FILE = re.compile(r'^```python title="(\w+)\.py"\n(.*?)^```$', re.MULTILINE | re.DOTALL)
_BORROWED = re.compile(r"needs the file \[`(\w+)\.py`\]\(([\w-]+\.md)")


def path_of(page: str) -> Path:
    """Return the file of a page, which is given as "README.md" or as a path relative to docs/."""
    return ROOT / page if page == "README.md" else ROOT / "docs" / page


def source_of(page: str) -> str:
    """Return the page's Python blocks as one source text, or the whole of an example file.

    Blank lines replace the prose, so that line numbers in tracebacks match the page.
    """
    text, source = path_of(page).read_text(encoding="utf-8"), ""
    if page.endswith(".py"):
        return text
    for block in _BLOCK.finditer(text):
        source += "\n" * (text.count("\n", 0, block.start(1)) - source.count("\n")) + block[1]
    return source


def adds_to_tutorial(page: str) -> bool:
    return "IdempotentApp(" not in source_of(page)


def app_of(page: str) -> str:
    """Return the function_app.py of a reader who has followed the page."""
    return source_of(TUTORIAL) + source_of(page) if adds_to_tutorial(page) else source_of(page)


def files_of(page: str) -> dict[str, str]:
    """Return the source of each Python file that the page shows with a title or borrows, by module name."""
    text = path_of(page).read_text(encoding="utf-8")
    return borrowed_files(text) | dict(_FILE.findall(text))


def borrowed_files(text: str) -> dict[str, str]:
    """Return the files of other pages that a page names with the words "needs the file [`NAME.py`](PAGE.md)"."""
    return {name: files_of(page)[name] for name, page in _BORROWED.findall(text)}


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


def imported(source: str, files: dict[str, str] | None = None) -> ModuleType:
    """Import a source text as function_app.py, beside these other modules."""
    with importable((files or {}) | {"function_app": source}):
        return import_module("function_app")


def load(page: str) -> ModuleType:
    """Run the page's Python blocks as a new module, and return that module."""
    module = ModuleType("docs_" + re.sub(r"\W", "_", page))
    module.__file__ = str(path_of(page))
    # Register the module, because dataclasses and pydantic look it up to resolve annotations.
    sys.modules[module.__name__] = module
    with importable(files_of(page)):
        for part in [TUTORIAL, page] if adds_to_tutorial(page) else [page]:
            exec(compile(source_of(part), path_of(part), "exec"), vars(module))  # noqa: S102
    return module


def runnable_pages() -> list[str]:
    docs = ROOT / "docs"
    files = [*docs.rglob("*.md"), *docs.glob("examples/*.py"), *docs.glob("examples/*/function_app.py")]
    pages = ["README.md", *sorted(file.relative_to(docs).as_posix() for file in files)]
    return [page for page in pages if "node_modules" not in page and source_of(page)]
