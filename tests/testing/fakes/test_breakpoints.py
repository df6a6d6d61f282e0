"""A test may stay at a breakpoint for longer than any of the library's limits."""

import io
import pdb
import sys
import time

from shared.testing.fakes import threads
from tests.testing.fakes.test_def_handlers import BODY, harness_for


class SlowDeveloper(io.StringIO):
    def readline(self):
        time.sleep(1.5)
        return "continue\n"


def stop():
    debugger = pdb.Pdb(stdin=SlowDeveloper(), stdout=io.StringIO(), nosigint=True, readrc=False)
    debugger.use_rawinput = False
    debugger.set_trace(sys._getframe(1))


async def test_a_def_handler_at_a_breakpoint_is_not_stuck(monkeypatch):
    monkeypatch.setattr(threads, "_SECONDS_ALONE", 1.0)
    runs = []

    def handler(message: dict, work):
        stop()
        runs.append(work.get("x"))

    await harness_for(handler, timeout=0.1).send("q", BODY)
    assert runs == [None]
