"""Asks a person at a terminal to confirm a change. A script is never asked."""

import os
import signal
import sys
import threading
from contextlib import ExitStack, suppress

from ..operations.text import escaped

_MAX_ANSWER = 100


def terminal() -> str | None:
    """Return the device of the terminal that runs this command, or None in a script.

    Standard error counts too, because standard input may be a pipe with a message's body. Some CI services attach a
    terminal that nobody watches; they set the variable `CI`.
    """
    if os.environ.get("CI", "").lower() not in ("", "0", "false"):
        return None
    for stream in (sys.stdin, sys.stderr):
        with suppress(OSError, ValueError, AttributeError):  # The stream is redirected, closed or None.
            if sys.platform == "win32":
                os.get_terminal_size(stream.fileno())  # `isatty` is also true for NUL.
                return "CON"
            return os.ttyname(stream.fileno())
    return None


def confirmed(device: str, question: str) -> bool:
    """Ask on the terminal. Anything but "y" or "yes" declines, and so does Ctrl-C."""
    with ExitStack() as opened:
        if threading.current_thread() is threading.main_thread():  # The event loop's handler would not end the read.
            opened.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        screen = opened.enter_context(open(device, "w", errors="backslashreplace"))
        keyboard = opened.enter_context(open(device, errors="replace"))
        try:
            print(f"{escaped(question)} [y/N] ", end="", file=screen, flush=True)
            return keyboard.readline(_MAX_ANSWER).strip().lower() in ("y", "yes")
        except KeyboardInterrupt:
            print(file=screen)
            return False
