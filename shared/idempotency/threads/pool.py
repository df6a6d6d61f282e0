"""Starts and reuses the threads of `def` handlers.

They are daemon threads, because a handler that hangs must not keep the process from exiting, as it would in a
`ThreadPoolExecutor`. The event loop's default executor is also unsuitable, because DNS look-ups need it.
"""

import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue

_IDLE_SECONDS = 60.0
"""A thread ends after this long without work."""

type _Job = tuple[Callable[[], object], Callable[[], object]]

_idle: dict[threading.Thread, SimpleQueue[_Job]] = {}
_lock = threading.Lock()


def submit(function: Callable[[], object], on_done: Callable[[], object]) -> None:
    """Call `function` in a free thread, and `on_done` once that thread is free again. Neither may raise."""
    with _lock:
        while _idle:
            thread, jobs = _idle.popitem()
            if thread.is_alive():  # a forked process inherits the list, but not the threads
                jobs.put((function, on_done))
                return
    jobs = SimpleQueue()
    jobs.put((function, on_done))
    threading.Thread(target=_work, args=(jobs,), name="idempotent-handler", daemon=True).start()


def _work(jobs: SimpleQueue[_Job]) -> None:
    thread = threading.current_thread()
    while True:
        try:
            function, on_done = jobs.get(timeout=_IDLE_SECONDS)
        except Empty:
            with _lock:
                if _idle.pop(thread, None):
                    return
            continue
        function()
        with _lock:
            _idle[thread] = jobs
        on_done()
        del function, on_done  # an idle thread must not keep a message in memory
