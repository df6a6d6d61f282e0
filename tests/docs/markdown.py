"""Finds the repository's Markdown files, and separates their prose from their code blocks."""

import re

from .pages import ROOT

_CODE_BLOCK = re.compile(r"^ *(```+).*?^ *\1 *$", re.MULTILINE | re.DOTALL)
_GENERATED_FOLDERS = {"build", "dist", "node_modules", "__pycache__"}


def markdown_files():
    found = []
    for folder, subfolders, files in ROOT.walk():
        subfolders[:] = [
            name for name in subfolders if name not in _GENERATED_FOLDERS and (name == ".github" or name[0] != ".")
        ]
        found += [folder / name for name in files if name.endswith(".md")]
    return sorted(found)


def without_code_blocks(text):
    return _CODE_BLOCK.sub("", text)
