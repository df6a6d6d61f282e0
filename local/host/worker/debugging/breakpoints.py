"""Replaces pdb behind `breakpoint()`. The worker has no terminal, so pdb would fail the message with BdbQuit."""

import os
import pdb
import sys
from collections.abc import Callable
from types import FrameType

_hinted: set[str] = set()


def install(hook: Callable[..., None]) -> None:
    """Make `breakpoint()` and `pdb.set_trace()` call the hook. PYTHONBREAKPOINT=0 still turns off the former."""
    sys.breakpointhook = sys.__breakpointhook__ if os.environ.get("PYTHONBREAKPOINT") == "0" else hook
    pdb.set_trace = hook


def skip(*_arguments: object, **_options: object) -> None:
    """The hook for a worker without a debugger. It prints one hint for each place."""
    if (place := place_of(sys._getframe(1))) not in _hinted:
        _hinted.add(place)
        say(f"Skipped the breakpoint at {place}. To stop there, run `dev --debug` and attach a debugger.")


def place_of(frame: FrameType) -> str:
    file = frame.f_code.co_filename.removeprefix(os.environ["FUNCTIONS_APPLICATION_DIRECTORY"] + os.sep)
    return f"{file}:{frame.f_lineno}"


def say(text: str) -> None:
    """Print rather than log, so that no log level hides the line."""
    print(f"{text}\n", end="", file=sys.stderr, flush=True)
