"""Finds and undoes changes to the state that all tests of a process share.

Such a change would fail a later test, and only if that one happened to run in the same process. So the test that makes
the change fails instead.
"""

import logging
import os
import sys
from contextlib import contextmanager
from functools import cache, lru_cache, partial

import pytest


@contextmanager
def left_unchanged():
    """Fail if the block changes the environment, the working folder, or the library's constants or logging."""
    checks = [_environment(), _working_folder(), _constants(), _logging()]
    yield
    if changed := [name for undo_changes in checks for name in undo_changes()]:
        pytest.fail(f"This changed {', '.join(changed)} for all later tests. Use `monkeypatch`.", pytrace=False)


# Each of these functions reads one kind of state, and returns a function that undoes and names each change.


def _environment():
    before = dict(os.environ)

    def undo_changes():
        names = {name for name, _ in before.items() ^ dict(os.environ).items()}
        for name in sorted(names - {"PYTEST_CURRENT_TEST"}):
            os.environ.pop(name, None)
            if name in before:
                os.environ[name] = before[name]
            yield f"the environment variable {name}"

    return undo_changes


def _working_folder():
    before = os.getcwd()

    def undo_changes():
        if os.getcwd() != before:
            os.chdir(before)
            yield "the working folder"

    return undo_changes


def _constants():
    """A test's app can assign to a constant, such as the retry budget. Only the modules imported so far are checked."""
    before = [(values, name, values.get(name)) for values, name in _library_constants(len(sys.modules))]

    def undo_changes():
        for values, name, value in before:
            if values.get(name) is not value:
                values[name] = value
                yield f"{values['__name__']}.{name}"

    return undo_changes


@lru_cache(maxsize=1)
def _library_constants(_number_of_modules):
    """The argument makes the list be built again after an import."""
    modules = [module for name, module in sys.modules.copy().items() if name.startswith("shared.") and module]
    return [place for module in modules for place in _constants_of(module)]


@cache
def _constants_of(module):
    return [(vars(module), name) for name in vars(module) if name.isupper()]


def _logging():
    before = {name: value for name, value, _, _ in _logging_settings()}

    def undo_changes():
        for name, value, default, assign in _logging_settings():
            if value != before.get(name, default):
                assign(before.get(name, default))
                yield name

    return undo_changes


def _logging_settings():
    """Yield the name of each setting, its value, its value in a new process, and the function that sets it."""
    yield "the log record factory", logging.getLogRecordFactory(), None, logging.setLogRecordFactory
    yield "the logger class", logging.getLoggerClass(), None, logging.setLoggerClass
    yield "logging.disable", logging.root.manager.disable, None, logging.disable

    for name, logger in logging.root.manager.loggerDict.copy().items():
        if name.startswith("idempotency") and isinstance(logger, logging.Logger):
            yield f"the level of the logger {name}", logger.level, logging.NOTSET, logger.setLevel
            for attribute, default in (("disabled", False), ("propagate", True)):
                assign = partial(setattr, logger, attribute)
                yield f"`{attribute}` of the logger {name}", getattr(logger, attribute), default, assign
