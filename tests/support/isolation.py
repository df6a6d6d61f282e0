"""Gives a command in the test's process the fresh state of a new process, and removes what it leaves behind."""

import atexit
import importlib
import inspect
import logging
import os
import sys
import threading
from contextlib import chdir, contextmanager
from pathlib import Path
from unittest.mock import patch

from shared.idempotency.diagnostics.mistakes import warn_once
from shared.operations.audit.log import export_to

_ROOT = Path(__file__).parents[2]
_ONCE_PER_PROCESS = (warn_once, export_to)
_turn = threading.Lock()


@contextmanager
def isolated(folder, settings):
    """Work in `folder`. Threads take turns, because they share the state that this changes."""
    with (
        _turn,
        chdir(folder),
        patch.dict(os.environ, settings),
        _fresh_app(Path.cwd()),
        _fresh_logging(),
        _exit_handlers(),
    ):
        yield


@contextmanager
def _fresh_app(folder):
    """Import the app anew, and forget its modules afterwards. The library and its dependencies stay imported."""
    other_app = sys.modules.pop("function_app", None)
    known = set(sys.modules)
    importlib.invalidate_caches()
    try:
        # A compiled file would hide an edit that keeps the source's size and is made within the same second.
        with patch.object(sys, "path", [str(folder), *sys.path]), patch.object(sys, "dont_write_bytecode", True):
            yield
    finally:
        sys.modules.pop("function_app", None)
        if folder != _ROOT:
            for name in sys.modules.keys() - known:
                if _is_in(folder, sys.modules[name]):
                    del sys.modules[name]
        if other_app:
            sys.modules["function_app"] = other_app


def _is_in(folder, module):
    attributes = getattr(module, "__dict__", {})
    places = attributes.get("__path__") or [attributes.get("__file__") or ""]
    return any(Path(place).is_relative_to(folder) for place in places)


def _loggers():
    named = list(logging.root.manager.loggerDict.values())
    return [logging.root, *(each for each in named if isinstance(each, logging.Logger))]


@contextmanager
def _fresh_logging():
    """Restore the loggers' levels and handlers. A `NullHandler` stays, because its module is not imported again."""
    before = {logger: (logger.level, logger.handlers.copy()) for logger in _loggers()}
    for function in _ONCE_PER_PROCESS:
        function.cache_clear()
    try:
        yield
    finally:
        for function in _ONCE_PER_PROCESS:
            function.cache_clear()
        for logger in _loggers():
            level, handlers = before.get(logger, (logging.NOTSET, []))
            logger.setLevel(level)
            for handler in logger.handlers.copy():
                if handler not in handlers and not isinstance(handler, logging.NullHandler):
                    logger.removeHandler(handler)


@contextmanager
def _exit_handlers():
    """Close the clients and exporters that a command leaves to the end of its process."""
    with patch.object(atexit, "register", wraps=atexit.register) as register:
        try:
            yield
        finally:
            for call in reversed(register.call_args_list):
                close = call.args[0]
                if inspect.ismethod(close) and close.__module__.startswith(("shared.", "opentelemetry.")):
                    atexit.unregister(close)
                    close()
