"""Counts function calls, which show how work grows without depending on the machine's speed."""

import gc
import sys
from collections import Counter
from contextlib import contextmanager


@contextmanager
def counted_calls():
    """Yield a counter, in which "call" counts the block's calls of Python functions, and "c_call" those of C."""
    events = Counter()

    def count(frame, event, argument):
        events[event] += 1

    was_collecting = gc.isenabled()
    gc.disable()  # A collection would run the finalizers of other tests' objects, whose calls would be counted.
    outer = sys.getprofile()
    sys.setprofile(count)
    try:
        yield events
    finally:
        sys.setprofile(outer)
        if was_collecting:
            gc.enable()


def python_calls(function, *arguments):
    """Count the Python calls of the function's second run. Its first run fills the caches."""
    function(*arguments)
    with counted_calls() as events:
        function(*arguments)
    return events["call"]
