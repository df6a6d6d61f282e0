"""Finds the repository's Markdown files, and separates their prose from their code blocks."""

import re
import textwrap

from .pages import ROOT

_CODE_BLOCK = re.compile(r"(?ms)^ *(?P<fence>```+)(?P<language>\w*)[^\n]*\n(?P<text>.*?)^ *(?P=fence) *$")
_PROMPTED = re.compile(r"(?m)^\$ (.*<<'EOF'\n(?s:.*?)\nEOF|(?:.*(?:\\|&&)\n)*.*)")
_GENERATED_FOLDERS = {"build", "dist", "node_modules", "__pycache__"}


def files_under(top):
    """Return the files below a folder, except those in hidden and generated folders."""
    found = []
    for folder, subfolders, files in top.walk():
        subfolders[:] = [
            name for name in subfolders if name not in _GENERATED_FOLDERS and (name == ".github" or name[0] != ".")
        ]
        found += [folder / name for name in files]
    return sorted(found)


def markdown_files():
    return [file for file in files_under(ROOT) if file.suffix == ".md"]


def without_code_blocks(text):
    return _CODE_BLOCK.sub("", text)


def shell_blocks():
    """Yield a name and the commands for each shell block, also in the templates of the README that `init` writes."""
    for file in [*markdown_files(), *sorted((ROOT / "shared").rglob("*.md.template"))]:
        blocks = map(_commands_of, _CODE_BLOCK.finditer(file.read_text(encoding="utf-8")))
        for number, commands in enumerate(filter(None, blocks), start=1):
            yield f"{file.relative_to(ROOT)}-{number}", commands


def _commands_of(block):
    text = textwrap.dedent(block["text"])
    if block["language"] == "console":
        return "\n".join(_PROMPTED.findall(text))
    return text if block["language"] in ("", "sh", "bash", "shell", "zsh") else ""
