"""Runs `idempotent-consumers` commands inside the test process and captures their output."""

import asyncio
import json
import os
import runpy
import subprocess
import sys
from collections.abc import Mapping
from contextlib import nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass
from io import BytesIO, StringIO, TextIOWrapper
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from shared.cli.main import main

from .isolation import isolated

WHY = ("--why", "The producer was fixed.")


def with_reason(arguments) -> list[str]:
    """Replace the placeholder for the reason in a suggested command."""
    return [WHY[1] if word == "REASON" else word for word in arguments]


def choices(step) -> list[Any]:
    """Return a step from --json, and then each of its alternatives."""
    return [step, *choices(step["otherwise"])] if "otherwise" in step else [step]


@dataclass(frozen=True)
class Run:
    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


class Screen(StringIO):
    def isatty(self) -> bool:
        return True


async def run(*arguments: object, times: int = 1, on_screen: bool = False) -> Run:
    """Run a command, or `times` concurrent copies of it.

    It runs in a thread so that it does not block local services that use the test's event loop.
    """
    out = Screen() if on_screen else StringIO()
    with redirect_stdout(out), redirect_stderr(StringIO()) as err, patch.dict(os.environ):
        words = list(map(str, arguments))
        if times == 1:
            code = await asyncio.to_thread(main, words)
        else:
            [code] = min(await side_by_side([[words]] * times))
    return Run(code, out.getvalue(), err.getvalue())


def run_in(folder: Path, *arguments: object, stdin: str = "", module: str = "shared.cli", settings=None) -> Run:
    """Do what `python -m module` does in `folder`, with `settings` as further environment variables.

    The app is imported again for each command. Copies of this function take turns; for concurrent commands, use `run`.
    """
    with (
        isolated(folder, settings or {}),
        patch.object(sys, "argv", [module, *map(str, arguments)]),
        patch.object(sys, "stdin", TextIOWrapper(BytesIO(stdin.encode()), encoding="utf-8")),
        redirect_stdout(StringIO()) as out,
        redirect_stderr(StringIO()) as err,
    ):
        code = 0
        try:
            runpy.run_module(module, run_name="__main__")
        except SystemExit as ended:
            code = ended.code
    return Run(code, out.getvalue(), err.getvalue())


async def at_terminal(folder: Path, *arguments: object, answers: str = "") -> Run:
    """Run a command in a process whose input and output are a pseudo-terminal, on which `answers` have been typed.

    The terminal has one stream, so `out` has everything. A question without an answer is declined.
    """
    outside, inside = pytest.importorskip("pty").openpty()
    environment = {name: value for name, value in os.environ.items() if name != "CI"}
    environment |= {"PYTHONPATH": str(Path(__file__).parents[2]), "OPS_COLUMNS": "1000"}
    command = [sys.executable, "-m", "shared.cli", *map(str, arguments)]

    def communicate() -> Run:
        os.write(outside, "".join(f"{answer}\n" for answer in f"{answers}nn").encode())
        streams = {"stdin": inside, "stdout": inside, "stderr": inside}
        with subprocess.Popen(command, cwd=folder, env=environment, **streams) as process:  # noqa: S603
            os.close(inside)
            output = b""
            with suppress(OSError):  # Linux reports the end of a terminal's output as an error.
                while chunk := os.read(outside, 4096):
                    output += chunk
        return Run(process.returncode, output.decode(), "")

    try:
        return await asyncio.to_thread(communicate)
    finally:
        os.close(outside)


async def side_by_side(operators) -> list[list[int]]:
    """Run several lists of commands concurrently, one thread per list, and return the exit codes of each list.

    Commands normally copy their settings to `os.environ`. That is disabled here, because the threads share it.
    """
    with (
        patch("shared.cli.terminal.invocation.exported", return_value=nullcontext()),
        patch("shared.cli.terminal.operating.exported", return_value=nullcontext()),
        patch.dict(os.environ),
    ):
        threads = [asyncio.create_task(asyncio.to_thread(list, map(main, commands))) for commands in operators]
        await asyncio.wait(threads)  # wait for all, even after a failure, so none outlives the test
    return [thread.result() for thread in threads]


class Terminal:
    """Runs commands on one app with one settings file."""

    def __init__(self, folder: Path, settings: Mapping[str, str], app: str = "tests.support.hotel:app") -> None:
        self.settings = dict(settings)
        self.file = folder / "my settings.json"
        self._app = app

    async def __call__(self, *arguments: object, times: int = 1) -> Run:
        self.file.write_text(json.dumps({"Values": self.settings}))
        if arguments[:1] in (("status",), ("needs-a-person",)):
            arguments += ("--without", "health")  # No app runs here.
            for check, setting in (("logs", "APPLICATIONINSIGHTS_CONNECTION_STRING"), ("hubs", "EventHubConnection")):
                if setting not in self.settings:
                    arguments += ("--without", check)
        return await run("--app", self._app, "--settings", self.file, *arguments, times=times)

    async def json(self, *arguments: object, code: int = 0) -> Any:
        ran = await self(*arguments, "--json")
        assert ran.code == code, ran
        return ran.json
