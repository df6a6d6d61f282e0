"""Serves the Debug Adapter Protocol from inside the worker, so that no adapter process can outlive it.

debugpy has no public hook for a suspended thread or a lost client, so this module wraps those of its engine, pydevd.
"""

import importlib
import logging
import os
import socket
import sys
import time
from pathlib import Path
from typing import Any

from ...errors import HostError
from . import breakpoints, library
from .stoppable_clock import StoppableClock

_LOOPBACK = "127.0.0.1"
_WORKER_FOLDER = f"{Path(__file__).resolve().parents[1]}{os.sep}"


class Debugger:
    """Create it before the app is imported. It replaces `time.monotonic`, which asyncio's own event loop reads."""

    def __init__(self, port: int) -> None:
        """Raises HostError if debugpy is missing or the port is in use."""
        self._address = f"{_LOOPBACK}:{port}"
        self._clock = StoppableClock(time.monotonic)
        self._is_app_loaded = False
        self._debugpy = _listen(port)
        engine = importlib.import_module("pydevd").get_global_debugger()
        _hide_worker_frames(engine)
        _resume_when_client_is_lost()
        self._stop_clock_while_suspended(engine)
        # Servers close idle connections during a stop, so aiohttp's pool must first bind the real clock.
        importlib.import_module("aiohttp.connector")
        time.monotonic = self._clock.monotonic
        logging.getLogger("opentelemetry.sdk.metrics._internal.export").addFilter(_is_not_a_collection_timeout)
        breakpoints.install(self._break)

    def app_loaded(self) -> None:
        library.adjust(self._clock)
        self._is_app_loaded = True

    def _stop_clock_while_suspended(self, engine: Any) -> None:
        wait = engine.do_wait_suspend

        def wait_with_clock_stopped(*arguments: object, **options: object) -> None:
            with self._clock.stopped():
                wait(*arguments, **options)

        engine.do_wait_suspend = wait_with_clock_stopped

    def _break(self, *_arguments: object, **_options: object) -> None:
        place = breakpoints.place_of(sys._getframe(1))
        with self._clock.stopped():
            if not self._debugpy.is_client_connected():
                if not self._is_app_loaded:  # `dev` gives up on an app that does not finish loading.
                    breakpoints.say(f"Skipped the breakpoint at {place}, because the app is still being imported.")
                    return
                breakpoints.say(
                    f"Waiting at {place} for a debugger. Attach to {self._address}, or remove the breakpoint and save."
                )
                self._debugpy.wait_for_client()
            self._debugpy.breakpoint()  # The thread is suspended once it is back in the app's code.


def _listen(port: int) -> Any:
    os.environ["PYDEVD_DISABLE_FILE_VALIDATION"] = (
        "1"  # Silences a warning about the standard library's frozen modules.
    )
    try:
        debugpy = importlib.import_module("debugpy")
    except ImportError as error:
        raise HostError("--debug needs debugpy. Run `pip install debugpy`.") from error
    try:
        socket.create_server((_LOOPBACK, port)).close()  # debugpy would wait forever for a port that is in use.
    except OSError as error:
        raise HostError(f"The debugger's port {port} is in use. Stop the program that listens on it.") from error
    debugpy.listen((_LOOPBACK, port), in_process_debug_adapter=True)
    return debugpy


def _is_not_a_collection_timeout(record: logging.LogRecord) -> bool:
    """OpenTelemetry times the collection of metrics by the calendar. After a stop, it simply collects them again."""
    return not str(record.msg).startswith("Metric collection timed out")


def _hide_worker_frames(engine: Any) -> None:
    """The debugger never stops in a hidden file, so `breakpoint()` stops in its caller."""
    is_hidden = engine.dont_trace_external_files
    engine.dont_trace_external_files = lambda path: path.startswith(_WORKER_FOLDER) or is_hidden(path)
    engine.clear_dont_trace_start_end_patterns_caches()


def _resume_when_client_is_lost() -> None:
    """Treat a closed socket like a request to disconnect. An editor that crashes sends no such request."""
    api = importlib.import_module("_pydevd_bundle.pydevd_api").PyDevdAPI()

    def disconnect(reader: Any) -> None:
        if reader.py_db.reader is reader:
            api.request_disconnect(reader.py_db, resume_threads=True)

    importlib.import_module("_pydevd_bundle.pydevd_comm").ReaderThread._terminate_on_socket_close = disconnect
