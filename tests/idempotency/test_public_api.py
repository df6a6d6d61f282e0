"""Checks the exports of `shared.idempotency`, and that the package imports only the standard library."""

import ast
import sys
from pathlib import Path

import shared.idempotency as library

FOLDER = Path(library.__file__).parent


def test_all_is_sorted_and_lists_every_public_import():
    imported = {
        alias.name
        for node in ast.parse((FOLDER / "__init__.py").read_text()).body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if not alias.name.startswith("_")
    }
    assert list(library.__all__) == sorted(library.__all__)
    assert set(library.__all__) == imported


def test_the_library_needs_the_standard_library_only():
    """Users can copy the folder into their own project without installing anything."""
    standard = sys.stdlib_module_names | {"annotationlib"}  # which joined it in Python 3.14
    for file in FOLDER.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.Import(names=names):
                    modules = [alias.name for alias in names]
                case ast.ImportFrom(module=str(module), level=0):
                    modules = [module]
                case _:
                    continue
            assert all(module.partition(".")[0] in standard for module in modules), file.name
