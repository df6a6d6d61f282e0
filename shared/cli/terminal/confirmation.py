"""Asks a person at a terminal to confirm a change. A script is never asked, and must name its target."""

import os
import signal
import sys
import threading
from contextlib import ExitStack, suppress
from typing import TextIO

import click

from ...operations import platforms
from ...operations.text import escaped
from .output import Output

_MAX_ANSWER = 100


def is_interactive(output: Output) -> bool:
    """Return whether a person runs this command, and not a script.

    Standard error says nothing, because a script inherits it. Some CI services attach a terminal that nobody watches;
    they set the variable `CI`.
    """
    is_ci = os.environ.get("CI", "").lower() not in ("", "0", "false")
    if is_ci or output.as_json:
        return False
    return _is_terminal(sys.stdin) and _is_terminal(output.stream)


def confirmed(output: Output, question: str) -> bool:
    """Ask on the terminal. Anything but "y" or "yes" declines, and so does Ctrl-C."""
    with ExitStack() as opened:
        if threading.current_thread() is threading.main_thread():  # The event loop's handler would not end the read.
            opened.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        try:
            click.echo(f"{escaped(question)} [y/N] ", output.stream, nl=False)
            answer = sys.stdin.buffer.readline(_MAX_ANSWER)
        except KeyboardInterrupt:
            click.echo(file=output.stream)
            return False
    return answer.strip().lower() in (b"y", b"yes")


def _is_terminal(stream: TextIO) -> bool:
    with suppress(OSError, ValueError, AttributeError):  # The stream is closed or None.
        return platforms.is_terminal(stream)
    return False
