"""Connects `func start` to the local services without changing the user's own settings.

Core Tools always loads the local.settings.json of its working directory, and an environment variable cannot remove an
entry. An app that has its own file therefore runs from a temporary folder of links to the app's other files.
"""

import json
import os
import shlex
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .. import settings_file
from .isolation import excluded, isolated
from .part import Command, PartFailed

INSTALL = (
    "Azure Functions Core Tools (func) was not found. Install it with `npm install -g azure-functions-core-tools@4`,"
    " or see https://learn.microsoft.com/azure/azure-functions/functions-run-local"
)


@dataclass(frozen=True, slots=True)
class CoreTools:
    """Where and how `func start` runs."""

    folder: Path
    settings: Mapping[str, str]
    linked: bool = False
    """Whether `folder` links to the app's files, because the app has its own settings file."""

    def instructions(self) -> str:
        """What to tell a user who starts Core Tools."""
        warning = "\n\nUse this line: a plain `func start` would use the connections in your local.settings.json."
        return f"Start the app in another terminal:\n\n  {self.shell_command()}{warning if self.linked else ''}"

    def shell_command(self) -> str:
        """The line to paste into another terminal."""
        unset = [word for name in excluded(os.environ, self.settings) for word in ("-u", name)]
        path = f'PATH={shlex.quote(_python_folder())}:"$PATH"'
        return f"cd {shlex.quote(str(self.folder))} && {shlex.join(['env', *unset])} {path} func start"

    def command(self, port: int) -> Command:
        """`func start` as a part of the stack. Raises PartFailed if Core Tools is not installed."""
        path = os.pathsep.join((_python_folder(), os.environ.get("PATH", "")))
        environment = {**self.settings, "PATH": path, "VIRTUAL_ENV": sys.prefix}
        return Command("func", (find_func(), "start", "--port", str(port)), "", self.folder, environment)


def find_func() -> str:
    """The path of Core Tools. Raises PartFailed with installation instructions."""
    func = shutil.which("func")
    if func is None:
        raise PartFailed(INSTALL)
    return func


@contextmanager
def prepared(app: Path, settings: Mapping[str, str], state: Path) -> Iterator[CoreTools]:
    """Provide `settings` to Core Tools while the block runs. Raises SettingsFileError.

    `state` keeps a copy of a generated file. It tells that file from the user's own, even after a crash.
    """
    app = app.resolve()
    file, copy = app / settings_file.NAME, state / f"generated.{settings_file.NAME}"
    _remove_generated(file, copy)
    if os.path.lexists(file):
        with _linked(app) as folder:
            host = settings_file.read_object(file).get("host", {})
            _write(folder / file.name, isolated(settings_file.read_values(file), settings), host)
            yield CoreTools(folder, settings, linked=True)
        return
    try:
        for each in (copy, file):
            _write(each, settings, {})
        yield CoreTools(app, settings)
    finally:
        _remove_generated(file, copy)


@contextmanager
def _linked(app: Path) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="func-") as folder:
        for entry in app.iterdir():
            if entry.name != settings_file.NAME:
                Path(folder, entry.name).symlink_to(entry)
        yield Path(folder)


def _write(file: Path, values: Mapping[str, str], host: object) -> None:
    content = {"IsEncrypted": False, "Values": dict(values), "Host": host}
    file.write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")


def _remove_generated(file: Path, copy: Path) -> None:
    if file.is_file() and copy.is_file() and file.read_bytes() == copy.read_bytes():
        file.unlink()
    copy.unlink(missing_ok=True)


def _python_folder() -> str:
    """Core Tools uses the first supported Python on the PATH, which must be the one that has the app's packages."""
    return str(Path(sys.executable).parent)
