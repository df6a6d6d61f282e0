"""The entry point. It imports no optional dependency, so that a missing extra is reported in one line."""

import atexit
import gc
import sys
from collections.abc import Sequence
from io import TextIOWrapper

_ALLOCATIONS_PER_COLLECTION = 50_000
"""A command mostly imports SDKs, which leaves little garbage. Python's default would collect a hundred times."""


def main(
    arguments: Sequence[str] | None = None, *, program: str = "idempotent-consumers", abbreviations: bool = False
) -> int:
    """Run a command and return its exit code. `program` starts usage lines and suggested commands.

    `abbreviations` accepts a unique prefix of an option, as the commands of version 0.1 did.
    """
    reduce_garbage_collection()
    if isinstance(sys.stdout, TextIOWrapper):  # a pipe on Windows cannot encode every message id
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        from .group import run

        return run(sys.argv[1:] if arguments is None else arguments, program, abbreviations=abbreviations)
    except ModuleNotFoundError as error:
        sys.stderr.write(f"Error: {error}. Install the package with its cli extra: idempotent-consumers[cli].\n")
        return 2


def reduce_garbage_collection() -> None:
    """Collect less often in this process, and not at exit."""
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    atexit.register(gc.freeze)
