"""Follows the steps of a guide in a temporary folder, as its reader would."""

import os
import re
import shlex
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from shared.operations.dev.loading import is_loading
from tests.distribution.terminal import TIMEOUT_SECONDS, Terminal
from tests.docs.pages import TUTORIAL, borrowed_files, path_of

from .transcript import APP_FILE, Command, DevOutput, Edit, Save, contains_lines, matches, steps_of, with_outputs

SAMPLE_PAGE = "sample.md"
"""The one guide that is followed in a clone."""
OFFLINE_PIP = {"PYTHONPATH": str(Path(__file__).parents[1] / "support/offline_pip")}
_RECORD = bool(os.environ.get("RECORD"))
_HOME, _HOST = "/home/you", "127.0.0.1:7071"
_DEV = "idempotent-consumers dev"
_FILE_SERVER = "python -m http.server 8000 --bind 127.0.0.1 "
_FILE_SERVER_ADDRESS = "127.0.0.1:8000"
_DEV_SECONDS = 60
_NEEDS_DEV = re.compile(r"^python |\bcurl\b|idempotent-consumers (?!init|topology)")
_ONLY_READS = re.compile(r"idempotent-consumers (status|explain|doctor|[\w-]+ (list|get|show))\b")
_TRAPS = re.compile("A decorator above")
"""Warnings that no example may cause. That of a blocked event loop is left out, because a busy machine can cause it."""
_READY = r"Ready\. .*\n|The app is not running.*\n"


def follow(page, folder, environment):
    """Fail the test at the first output that differs from the page. With `RECORD`, correct the page instead."""
    text = page.read_text()
    recorded = {}
    borrowed = [Save(f"{name}.py", source, append=False) for name, source in borrowed_files(text).items()]
    with Reader(folder, environment, borrowed + steps_of(text), wait=3 if _RECORD else 90) as reader:
        for step, real in reader.differences():
            if not (_RECORD and isinstance(step, Command)):
                dev = f"The output of dev ends with:\n{reader.dev_output()[-3000:]}"
                pytest.fail(f"{step}\nThe real output is:\n{real}\n{dev}", pytrace=False)
            recorded[step] = real
            page.write_text(with_outputs(text, recorded))

        assert not _TRAPS.findall(reader.dev_output()), reader.dev_output()


class Reader(ExitStack):
    """A guide that does not show `init` or `dev` is followed in the tutorial's project, with `dev` running.
    One that shows `cd ..` starts there too. If `home` already has an app, the guide changes that one instead.

    Some results appear a moment after the command that causes them, so a command that only reads is repeated for up
    to `wait` seconds, until it prints what the guide shows.
    """

    def __init__(self, home, environment, steps, wait):
        super().__init__()
        self._home, self._steps, self._wait = home, steps, wait
        self._terminal = Terminal(
            home, environment | OFFLINE_PIP | {"OPS_COLUMNS": "100", "COLUMNS": "80", "PYTHONDONTWRITEBYTECODE": ""}
        )
        self._files, self._unsaved = {}, {}
        self._dev, self._host = None, _HOST
        self._file_server = _FILE_SERVER_ADDRESS
        self._running = self.enter_context(ExitStack())

    def differences(self):
        """Yield each step whose output is not the real one, with the real output."""
        if (self._home / APP_FILE).exists():
            self._files[APP_FILE] = (self._home / APP_FILE).read_text()
        elif self._shows("cd ..") or not self._shows("idempotent-consumers init"):
            self._finish_tutorial()
        for step in self._steps:
            match step:
                case Save(name, text, append):
                    earlier = f"{self._files[name]}\n\n" if append and name in self._files else ""
                    self._files[name] = self._unsaved[name] = earlier + text
                case Edit(name):
                    earlier = self._unsaved.get(name) or (self._terminal.folder / name).read_text()
                    self._files[name] = self._unsaved[name] = step.applied_to(earlier)
                case DevOutput(text):
                    self._changing_files(self._save)
                    real = self._until(self.dev_output, contains_lines, text, _DEV_SECONDS)
                    if not contains_lines(text, real):
                        yield step, real
                case Command(line, output):
                    self._changing_files(self._save)
                    if not matches(output, real := self._follow(line, output)):
                        yield step, real

    def _finish_tutorial(self):
        """Create the files that a reader has at the end of the tutorial."""
        self._terminal.run("idempotent-consumers init shop")
        self._terminal.folder /= "shop"
        blocks = [step.text for step in steps_of(path_of(TUTORIAL).read_text()) if isinstance(step, Save)]
        self._files[APP_FILE] = self._unsaved[APP_FILE] = "\n\n".join(blocks)
        self._save()
        self._terminal.run("idempotent-consumers topology")

    def _shows(self, command):
        return any(isinstance(step, Command) and step.line.startswith(command) for step in self._steps)

    def _save(self):
        for name, text in self._unsaved.items():
            (self._terminal.folder / name).parent.mkdir(parents=True, exist_ok=True)
            with_real_ports = text.replace(_HOST, self._host).replace(_FILE_SERVER_ADDRESS, self._file_server)
            (self._terminal.folder / name).write_text(with_real_ports)
        self._unsaved.clear()

    def _follow(self, line, shown):
        if line.startswith("cd "):
            self._terminal.folder /= line.removeprefix("cd ")
            return ""
        if line.startswith(_DEV):
            return self._start_dev(*shlex.split(line, comments=True)[2:])
        if line.startswith(_FILE_SERVER):
            return self._start_file_server(line)
        if _NEEDS_DEV.search(line) and not self._dev and not self._shows(_DEV):
            self._start_dev()
        if _ONLY_READS.match(line):
            return self._until(lambda: self._run(line, shown), matches, shown, self._wait)
        return self._changing_files(lambda: self._run(line, shown))

    def _run(self, line, shown):
        ran = subprocess.run(  # noqa: S603 - the commands come from this project's documentation
            ["/bin/sh", "-c", line.replace(_HOST, self._host)],
            cwd=self._terminal.folder,
            env=self._terminal.environment | {"PYTHONUNBUFFERED": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        assert "LikelyMistakeWarning" not in ran.stdout, f"{line}\n{ran.stdout}"  # A page's `...` would hide it.
        assert ran.returncode == 0 or shown.strip() != "...", f"{line}\n{ran.stdout}"
        return self._as_shown(ran.stdout or (f"Exit code {ran.returncode}" if ran.returncode else ""))

    def _start_dev(self, *options):
        self._running.close()
        self._dev = self._running.enter_context(self._terminal.dev(*options))
        output = self._dev.until(_READY)
        self._host = re.search(r"HTTP +http://(\S+)", output)[1]
        return self._as_shown(output)

    def _start_file_server(self, line):
        """Run the command on a free port until the guide ends."""
        server = subprocess.Popen(  # noqa: S603 - the commands come from this project's documentation
            shlex.split(line.replace(" 8000 ", " 0 ")),
            cwd=self._terminal.folder,
            env=self._terminal.environment | {"PYTHONUNBUFFERED": "1"},
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enter_context(server)
        self.callback(server.kill)
        output = server.stdout.readline()
        self._file_server = re.search(r"http://([\d.:]+)", output)[1]
        return output

    def dev_output(self):
        return self._as_shown(self._dev.log.read_text()) if self._dev else ""

    def _as_shown(self, output):
        return output.replace(str(self._home), _HOME).replace(self._host, _HOST)

    def _changing_files(self, action):
        """Perform the action, and wait for `dev` if that makes it reload.

        One action can cause two reloads, so the number of "Ready" lines does not say which files `dev` has loaded.
        """
        if not self._dev:
            return action()
        before = self._watched()
        self._dev.skip_output()
        result = action()
        if self._watched() != before:
            self._dev.until("Reloading")
            self._dev.until(_READY)
            while is_loading(self._terminal.folder):
                self._dev.until(_READY)
        return result

    def _watched(self):
        patterns = ("*.py", "[!.]*/*.py", "host.json", "topology.json", "local.settings.json")
        return {file: file.stat().st_mtime_ns for each in patterns for file in self._terminal.folder.glob(each)}

    def _until(self, read, agrees, shown, seconds):
        deadline = time.monotonic() + seconds
        while not agrees(shown, real := read()) and time.monotonic() < deadline:
            time.sleep(0.5)
        return real
