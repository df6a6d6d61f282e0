"""Runs the session and version code of 0.10.0, from its recorded sources, inside today's consumer.

That release keeps one list for a partition. It knows neither the sessions' own documents nor the roster.
"""

import json
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from unittest.mock import patch

from shared.idempotency import AfterRejection, Line, consumer
from shared.idempotency.identity.identification import session_entry
from shared.idempotency.processing import handler_run

_PACKAGE = "shared.idempotency.ordering_0_10"
_SOURCES = json.loads(Path(__file__).with_suffix(".json").read_text())
"""Five modules of `ordering/` at 52c8d261. In separate files, git could mistake them for renamed source files."""


class PreviousLine(Line):
    """While `running` is active, a consumer with this line behaves as in 0.10.0."""


def _load(name):
    source = _SOURCES[name].replace("state.vacated", "state.turn")  # That field has a new name.
    module = sys.modules[f"{_PACKAGE}.{name}"] = ModuleType(f"{_PACKAGE}.{name}")
    module.__package__ = _PACKAGE
    exec(compile(source, f"{name}.py of 0.10.0", "exec"), vars(module))  # noqa: S102
    module.AfterRejection = AfterRejection
    return module


sys.modules[_PACKAGE] = ModuleType(_PACKAGE)
_IN_IMPORT_ORDER = ("missing", "backlog", "sessions", "session_gaps", "versions")
modules = SimpleNamespace(**{name: _load(name) for name in _IN_IMPORT_ORDER})


def running():
    current_sessions, check_session = consumer.Sessions, handler_run._check_session

    def sessions_of_release(config, line):
        release = modules.session_gaps.Sessions if isinstance(line, PreviousLine) else current_sessions
        return release(config, line)

    async def check_by_release(config, line, work, state):
        if isinstance(line, PreviousLine):
            describe = partial(session_entry, config, work.origin.key, work.delivery)
            state.turn = await modules.sessions.keep_in_line(line, config.name, describe, work)
        else:
            await check_session(config, line, work, state)

    patches = ExitStack()
    patches.enter_context(patch.object(consumer, "Sessions", sessions_of_release))
    patches.enter_context(patch.object(handler_run, "_check_session", check_by_release))
    return patches


def counting_versions():
    """While this is active, every consumer reads and writes its version counters as in 0.10.0."""

    async def advance(versions, consumer, delivery, fingerprint, work, _message_type):
        await modules.versions.advance(versions, consumer, delivery, fingerprint, work)

    return patch.object(handler_run, "advance", advance)
