"""Recognizes a clone of the library's repository, which is an app that deploys the library in its own shared/."""

from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[2]
"""The folder of the library that this process runs."""


def is_clone(folder: Path) -> bool:
    """Many other apps have a folder named shared, so that name alone does not count."""
    if (folder / "shared").resolve() == PACKAGE:
        return True
    return (folder / "idempotent_consumers.py").is_file() and (folder / "shared/cli/main.py").is_file()
