"""Recognizes a clone of the library's repository, which is an app that deploys the library in its own shared/."""

import re
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[2]
"""The folder of the library that this process runs."""
_VERSION = re.compile(r"""(?m)^__version__ = ["']([\w.!+-]+)["']""")


def is_clone(folder: Path) -> bool:
    """Many other apps have a folder named shared, so that name alone does not count."""
    if (folder / "shared").resolve() == PACKAGE:
        return True
    return (folder / "idempotent_consumers.py").is_file() and (folder / "shared/cli/main.py").is_file()


def library_version(package: Path) -> str:
    """Read the version of a copy of the library, without importing that copy."""
    found = _VERSION.search((package / "__init__.py").read_text("utf-8", "replace"))
    return found[1] if found else "unknown"
