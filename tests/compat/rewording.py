"""Runs a module with a library whose texts are all reworded: `python -m tests.compat.rewording MODULE`."""

import ast
import re
import runpy
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path

from tests.compat.recorded import ROOT

_WORD = re.compile(r"(?:^|(?<= ))[A-Za-z][a-z]+\b")
_get_code = SourceFileLoader.get_code


def reworded(text):
    """Write a sentence's words in capitals, and its semicolons as commas. A text without a space is a name."""
    return _WORD.sub(lambda word: word[0].upper(), text).replace("; ", ", ") if " " in text else text


def _reworded_code(loader, name):
    path = Path(loader.path)
    if not path.is_relative_to(ROOT / "shared") or path.name == "old_texts.py":
        return _get_code(loader, name)

    tree = ast.parse(path.read_bytes())
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and not _is_annotation(node.value):
            node.value = reworded(node.value)
    return compile(tree, path, "exec")


def _is_annotation(text):
    return " | " in text


if __name__ == "__main__":
    SourceFileLoader.get_code = _reworded_code
    runpy.run_module(sys.argv[1], run_name="__main__")
