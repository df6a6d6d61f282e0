"""The entry point. It imports no optional dependency, so that a missing extra is reported in one line."""

import atexit
import gc
import sys
from collections.abc import Sequence
from io import TextIOWrapper

_ALLOCATIONS_PER_COLLECTION = 50_000
"""The garbage collector's threshold. A command mostly imports SDKs, which creates little garbage but would trigger a
hundred collections at the default."""


def main(
    arguments: Sequence[str] | None = None, *, program: str = "idempotent-consumers", abbreviations: bool = False
) -> int:
    """Run a command and return its exit code. `program` starts usage lines and suggested commands.

    `abbreviations` accepts a unique prefix of an option, as the commands of version 0.1 did.
    """
    reduce_garbage_collection()
    if isinstance(sys.stdout, TextIOWrapper):  # the encoding of a Windows pipe lacks characters that ids may contain
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        from .group import run

        return run(sys.argv[1:] if arguments is None else arguments, program, abbreviations=abbreviations)
    except ModuleNotFoundError as error:
        sys.stderr.write(f"Error: {error}. Install the package with its cli extra: idempotent-consumers[cli].\n")
        return 2


def reduce_garbage_collection() -> None:
    """Run the garbage collector less often in this process, and skip the collection at exit."""
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    atexit.register(gc.freeze)
