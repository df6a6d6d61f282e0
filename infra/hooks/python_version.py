"""Refuses to provision or package a Python version on which Azure's worker cannot run the library.

From Python 3.15 on, Azure has another worker, under which the library cannot settle Service Bus messages. Resource
Manager also accepts a version that the region lacks, and the app then never starts.
"""

import re
import sys
from pathlib import Path

_NEWEST = (3, 14)
_FILE = Path(".python-version")


def check() -> None:
    """Exit with an error if the version is too new. The templates use the file's, and the package this Python's."""
    written = re.search(rb"(\d+)\.(\d+)", _FILE.read_bytes()) if _FILE.exists() else None
    provisioned = (int(written[1]), int(written[2])) if written else _NEWEST
    version = max(provisioned, sys.version_info[:2])
    if version > _NEWEST:
        sys.exit(
            f"Azure's worker cannot run this library on Python {_text(version)}. Write {_text(_NEWEST)} in {_FILE}, "
            "create the virtual environment again with that Python, and test the app before you deploy it."
        )


def _text(version: tuple[int, int]) -> str:
    return ".".join(map(str, version))
