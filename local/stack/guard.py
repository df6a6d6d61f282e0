"""Runs one command and ends it, with all it started, as soon as this process's standard input closes.

The supervisor holds the other end of that pipe. Closing it is the one way a part is stopped, and the kernel closes it
too when the supervisor is killed: nothing has to be remembered or cleaned up by anybody, on every platform.

Started by its path (`python -I -S guard.py command…`), not as a module: it must cost next to nothing.

If the guard itself is killed with SIGKILL, its command keeps running. On Windows, a job object ends the command.
"""

import os
import signal
import subprocess
import sys
import threading
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__:
    from .. import platforms
else:
    sys.path.append(os.path.dirname(os.path.dirname(__file__)))
    import platforms

STOP_GRACE_SECONDS = 15.0
"""How long a part may take to stop by itself after SIGTERM: the host gives running invocations 10 s, then tidies up."""

FORCED_EXIT_CODE = 137
"""What a shell reports for a process that SIGKILL ended (128 + 9)."""


def run(command: list[str]) -> int:
    """Run `command` in a process group of its own until it ends or standard input closes; answer its exit code."""
    for number in platforms.STOP_SIGNALS:
        signal.signal(number, _ignore)  # a handler, not SIG_IGN, which the command would inherit
    platforms.lead_group()
    child = platforms.start_service(command)
    threading.Thread(target=_stop_when_input_closes, args=(child,), daemon=True).start()
    code = child.wait()
    platforms.kill_group(child)  # what the command left behind
    return code if code >= 0 else 128 - code


def _stop_when_input_closes(child: subprocess.Popen[bytes]) -> None:
    while os.read(sys.stdin.fileno(), 1):
        pass
    platforms.ask_to_stop(child)
    try:
        child.wait(STOP_GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        platforms.kill_group(child)
        os._exit(FORCED_EXIT_CODE)


def _ignore(_number: int, _frame: FrameType | None) -> None:
    """Signals meant for the supervisor may reach us too; the pipe alone decides."""


if __name__ == "__main__":
    sys.exit(run(sys.argv[1:]))
