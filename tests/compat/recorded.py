"""The fixtures in releases/: what each release stored, exported and told its users to write."""

import json
from functools import cache
from pathlib import Path

RELEASES = ("ac9d40a", "69464a0", "cd1b625")
HERE = Path(__file__).parent
ROOT = HERE.parents[1]


def folder_of(release):
    return HERE / "releases" / release


@cache
def files_of(release):
    """Source files by path, code blocks as `page#number`, and the project that `init` creates as `init/path`.

    They share one JSON file because git would take a plain copy for a renamed file, and merge a fork's edits into it.
    """
    return json.loads((folder_of(release) / "files.json").read_text())


def blocks_of(release, page):
    return [text for name, text in files_of(release).items() if name.startswith(f"{page}#")]


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
