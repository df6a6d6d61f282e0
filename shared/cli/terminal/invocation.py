"""Defines the options and exit codes that all commands share, and loads the user's app and its settings."""

import logging
import os
import re
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ...idempotency.diagnostics.code_locations import is_this_library
from ...operations.dev.loading import is_loading, wait_until_loaded
from ...operations.environment.settings_file import read_local_settings, read_object, read_settings
from ...operations.environment.target import DEV_SETTINGS, Target, connections_in, find_target
from ...operations.errors import InvalidRequest, first_line
from ...operations.text import first_names, shell_words
from .confirmation import is_interactive
from .output import Output

_DEFAULT_MODULE = "function_app"
_LOCAL_SETTINGS = "local.settings.json"
_MAX_FIELDS = 20
"""The most fields of a settings model that an error names."""
_VARIABLE = re.compile(r"[\w.:-]+")
_streams_of_app: list[object] = []

# A blueprint logs its unsafe host settings at import. Commands report those of the selected deployment themselves.
logging.getLogger("idempotency.app.host").addHandler(logging.NullHandler())


class ExitCode(IntEnum):
    """A command's function returns one of these exit codes. Returning None means `OK`."""

    OK = 0
    ATTENTION = 1
    INVALID = 2
    UNAVAILABLE = 3


@dataclass
class Invocation:
    """Holds the common options and the output of one CLI run. Commands receive it through `click.pass_obj`."""

    program: str
    output: Output
    app_option: str | None = None
    settings_option: Path | None = None
    from_env_option: bool = False
    _has_exported: bool = field(default=False, init=False, repr=False)

    @property
    def folder(self) -> Path:
        """The folder that contains the app's module."""
        return locate_app(self.app_option)[0]

    @cached_property
    def target(self) -> Target:
        """The Azure deployment or local environment to connect to. Raises `InvalidRequest` if that is not known.

        If it is `dev`, this process follows its clock until the command ends.
        """
        target = find_target(self.folder, os.environ, self.settings_option, from_env=self.from_env_option)
        if target.is_dev and (context := click.get_current_context(silent=True)):
            if TYPE_CHECKING or __package__ == "shared.cli.terminal":  # as in dev.py
                from local import clock
            else:
                from ...local import clock

            context.find_root().with_resource(clock.following(read_object(self.folder / DEV_SETTINGS).get("clock")))
        return target

    def wait_for_dev(self) -> None:
        """Wait while `dev` is loading the app, unless an option names the target."""
        if not (self.settings_option or self.from_env_option) and is_loading(self.folder):
            self.output.note("Waiting for dev to load the app ...")
            wait_until_loaded(self.folder)

    def require_dev(self, action: str) -> None:
        """Raises `InvalidRequest` unless the target is `dev`."""
        if not self.target.is_dev:
            rest = ", and run this command without --settings or --from-env" if self.target.is_named else ""
            raise InvalidRequest(f"{action} works only under `dev`. Start `{self.program} dev`{rest}.")

    def load_app(self, *, diverts_output: bool = False) -> Any:
        """Import the user's function app. Raises `InvalidRequest` with the file and line of an import error.

        A mistake in a declaration does not stop the import, so the command must look for it.
        Unless the command has exported a deployment's settings, the local ones are in `os.environ` until it ends.
        With --json or `diverts_output`, the app's code prints to standard error until then.
        """
        import azure.functions as func

        from ...app.declarations.refusal import postponing_refusal
        from ...telemetry.logging_setup import enable_loggers

        context = click.get_current_context(silent=True)
        if context and not self._has_exported:
            context.with_resource(exported(self._local_settings()))
        if context and (diverts_output or self.output.as_json):
            context.with_resource(_printing_to_standard_error())

        folder, name, attribute = locate_app(self.app_option)
        missing = InvalidRequest(f"No module {name} in {folder}. Change to the app's folder, or pass --app.")
        if self.app_option and name == _DEFAULT_MODULE and not (folder / f"{name}.py").exists():
            raise missing
        if str(folder) not in sys.path:
            sys.path.insert(0, str(folder))
        try:
            with postponing_refusal():
                module = import_module(name)
        except Exception as error:
            if isinstance(error, ModuleNotFoundError) and error.name == name:
                raise missing from error
            cause = f"{type(error).__name__}: {first_line(error)}{_error_location(error, folder)}"
            raise InvalidRequest(f"Cannot import {name}: {cause}.{self._import_advice(error)}") from error
        enable_loggers()  # for the warnings of `topology`, and the audit records
        if attribute:
            if not hasattr(module, attribute):
                raise InvalidRequest(f"Module {name} has no attribute {attribute}. Check --app.")
            return getattr(module, attribute)
        apps = {each for each in vars(module).values() if isinstance(each, func.FunctionRegister)}
        if len(apps) != 1:
            raise InvalidRequest(f"Module {name} defines {len(apps)} function apps. Pass --app {name}:ATTRIBUTE.")
        return apps.pop()

    @contextmanager
    def exported_settings(self) -> Iterator[None]:
        """Temporarily put the selected deployment's app settings in `os.environ`, where the user's code may read them.

        Connection settings that were already in the environment are hidden meanwhile. A reference to a secret is
        exported as an empty string.
        """
        settings = {**self._import_defaults(), **self.target.settings, **dict.fromkeys(self.target.references, "")}
        self._has_exported = True
        try:
            with exported(settings, hidden=connections_in(os.environ)):
                yield
        finally:
            self._has_exported = False

    def command_line(self, words: Sequence[str], *, is_for_page: bool = False) -> str:
        """Build a quoted command for the user to paste. It uses the same app and settings as the current command."""
        app = ("--app", self.app_option) if self.app_option else ()
        return f"{self.program} {shell_words([*app, *self._target_options(is_for_page=is_for_page), *words])}".rstrip()

    def _import_defaults(self) -> Mapping[str, str]:
        """Let an app that reads a secret setting at import be imported, although an azd environment's file omits it.

        They are hidden again before a handler runs; see `handler_settings.py`.
        """
        with suppress(InvalidRequest, AttributeError):  # Importing the app reports a damaged file.
            if self.target.is_azd:
                entries = read_object(self.folder / "topology.json").get("deployment", {}).get("appSettings", {})
                defaults = {name: str(entry.get("default", "")) for name, entry in entries.items()}
                return {
                    name: text for name, text in defaults.items() if _VARIABLE.fullmatch(name) and text.isprintable()
                }
        return {}

    def _local_settings(self) -> Mapping[str, str]:
        """As in Core Tools, an environment variable takes precedence over local.settings.json."""
        if self.settings_option:
            return read_settings(self.settings_option)
        values = {} if self.from_env_option else read_local_settings(self.folder / _LOCAL_SETTINGS)
        return {name: value for name, value in values.items() if name not in os.environ}

    def _import_advice(self, error: Exception) -> str:
        """If the app has read a missing environment variable, or its settings model has failed, say what to set."""
        fields = _invalid_fields(error)
        if fields:
            names = first_names(fields, _MAX_FIELDS)
            return f" Missing or invalid: {names}.{self._where_to_set(several=len(fields) > 1)}"
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        if not isinstance(error, KeyError) or frame.f_globals is not vars(os):
            return ""
        return self._where_to_set(several=False)

    def _where_to_set(self, *, several: bool) -> str:
        if self.from_env_option:
            return " Set those environment variables." if several else " Set that environment variable."
        settings = "those app settings" if several else "that app setting"
        if self._has_exported or self.settings_option:
            return f" Add {settings} to {self.target.file or self.target.name}."
        return f' Add {settings} to "Values" in {_LOCAL_SETTINGS}.'

    def _target_options(self, *, is_for_page: bool) -> tuple[str, ...]:
        if self.from_env_option:
            return ("--from-env",)
        file = self.settings_option
        # Without --settings, a command connects to the local app while `dev` runs it, and otherwise to the azd
        # environment. Add --settings so that a command suggested for the local app cannot later run against Azure.
        if not file and (self.folder / ".azure").exists():
            with suppress(InvalidRequest):  # the `topology` command must work without valid connection settings
                # --settings also turns the questions off, so a person's command for the default goes without it.
                keeps_questions = self.target.is_azd_default and is_interactive(self.output) and not is_for_page
                file = None if keeps_questions else self.target.file
        return ("--settings", str(file)) if file else ()


def locate_app(option: str | None) -> tuple[Path, str, str]:
    """Parse --app into the folder, the module name and the attribute name, which may be empty."""
    place, colon, attribute = (option or ".").rpartition(":")
    if not colon or not attribute.isidentifier():  # the colon may belong to a Windows drive letter
        place, attribute = option or ".", ""
    path = Path(place).resolve()
    if path.suffix == ".py":
        return path.parent, path.stem, attribute
    if (path / f"{_DEFAULT_MODULE}.py").exists() or not all(map(str.isidentifier, place.split("."))):
        return path, _DEFAULT_MODULE, attribute
    return Path.cwd(), place, attribute


@contextmanager
def exported(settings: Mapping[str, str], hidden: Iterable[str] = ()) -> Iterator[None]:
    """Temporarily add `settings` to `os.environ`, and remove the `hidden` names from it."""
    before = {name: os.environ.pop(name, None) for name in {*hidden, *settings}}
    os.environ.update(settings)
    try:
        yield
    finally:
        for name in settings:
            os.environ.pop(name, None)
        os.environ.update({name: value for name, value in before.items() if value is not None})


@contextmanager
def _printing_to_standard_error() -> Iterator[None]:
    """Redirect `sys.stdout`. `Output` has kept the real stream."""
    with redirect_stdout(sys.stderr):
        try:
            yield
        finally:
            # The app may have wrapped the stream's buffer. If that wrapper were collected, it would close the buffer.
            _streams_of_app.append(sys.stdout)


def _invalid_fields(error: Exception) -> list[str]:
    """Return the top-level fields that a Pydantic model has refused. Deeper names can be part of a secret value."""
    pydantic = sys.modules.get("pydantic_core")  # It is slow to import, and may be what the app lacks.
    if pydantic is None or not isinstance(error, pydantic.ValidationError):
        return []
    names = [str(each["loc"][0]) for each in error.errors() if each["loc"]]
    return list(dict.fromkeys(names))


def _error_location(error: Exception, folder: Path) -> str:
    """Format the file and line of the last traceback frame in the user's own code, or return an empty string."""
    _, *stack = traceback.walk_tb(error.__traceback__)
    for frame, line in reversed(stack):
        path = Path(frame.f_code.co_filename)
        if path.is_relative_to(folder) and "site-packages" not in path.parts and not is_this_library(frame):
            return f" ({path.relative_to(folder)}, line {line})"
    return ""


def _store_option(context: click.Context, parameter: click.Parameter, value: object) -> None:
    """Store an option such as --app on the `Invocation`. Click also calls this for omitted options; ignore those."""
    if value and context.obj:
        setattr(context.obj, f"{parameter.name}_option", value)


def common_options[F: Callable[..., Any]](command: F, *, only_app: bool = False) -> F:
    """Add --app, --settings, --from-env and --json, which are accepted before and after the command's name.

    With `only_app`, the help lists only --app. The others are still parsed, so that the command can say why it refuses.
    """
    stored: dict[str, Any] = {"expose_value": False, "callback": _store_option}
    for option in (
        click.option("--json", is_flag=True, expose_value=False, hidden=only_app, help="Print one JSON document."),
        click.option(
            "--from-env", is_flag=True, hidden=only_app, help="Take all settings from environment variables.", **stored
        ),
        click.option(
            "--settings",
            type=click.Path(dir_okay=False, path_type=Path),
            hidden=only_app,
            help="Take all settings from this file, in the format of local.settings.json.",
            **stored,
        ),
        click.option(
            "--app",
            metavar="MODULE:ATTRIBUTE",
            help="The app, or its folder. Default: function_app.py in the current folder.",
            **stored,
        ),
    ):
        command = option(command)
    return command
