"""A user who types the manual's commands into one shell, and makes the edits that they print."""

import os
import re
import shlex
import subprocess
from pathlib import Path

from tests.docs.pages import path_of

from .terminal import TIMEOUT_SECONDS

_ADD = re.compile(r"(?:Add to|Create) (\S+?)(?: with these lines)?: (.*)")
_REPLACE_LINE = re.compile(r"In (\S+), replace the line for idempotent-consumers with: (.*)")
_REPLACE_TEXT = re.compile(r"In (\S+), replace (\S+) with (\S+)\.$")
_LIBRARY_LINE = re.compile(r"(?m)^[^#\n]*idempotent[-_]consumers.*")


def blocks(page, heading):
    """Return the commands of each `sh` or `console` block under a heading."""
    [section] = re.findall(rf"(?ms)^## {re.escape(heading)}\n(.*?)(?=^## |\Z)", path_of(page).read_text())
    return [
        text.splitlines() if language == "sh" else re.findall(r"(?m)^\$ (.*)", text)
        for language, text in re.findall(r"(?ms)^```(sh|console)\n(.*?)^```$", section)
    ]


class User:
    """`placeholders` maps texts of the manual, such as the path of the clone, to this user's own."""

    def __init__(self, folder, environment, placeholders):
        self.folder = folder
        self.environment = environment
        self._placeholders = placeholders
        self._state = folder / "shell-state"

    def run(self, line, exit_code=0):
        """Run a command and return its output. Its changes of folder and variables last, as in a terminal."""
        script = f"{self.filled_in(line)}\ncode=$?\nenv -0 > {shlex.quote(str(self._state))}\nexit $code"
        output = self.start(script, self.environment, exit_code)
        variables = os.fsdecode(self._state.read_bytes()).split("\0")
        self.environment = dict(each.split("=", 1) for each in variables if each)
        self.folder = Path(self.environment["PWD"])
        return output

    def in_folder(self, folder):
        """Return another shell, which starts in this folder."""
        return User(folder, self.environment, self._placeholders)

    def filled_in(self, line):
        for placeholder, value in self._placeholders.items():
            line = line.replace(placeholder, value)
        return line

    def start(self, script, environment, exit_code=0, folder=None):
        """Run a script that leaves the user's shell as it is, and return its output."""
        ran = subprocess.run(  # noqa: S603 - the commands come from this project's documentation
            ["/bin/sh", "-c", script],
            cwd=folder or self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        assert ran.returncode == exit_code, f"{script}\n{ran.stdout}"
        return ran.stdout

    def follow(self, *lines):
        """Run the commands, make the edits that each lists as left to do, and return all output."""
        outputs = []
        for line in lines:
            outputs.append(self.run(line))
            steps = outputs[-1].partition("Left to do:\n")[2].partition("\n\n")[0]
            for step in steps.splitlines():
                self._do(step.strip())
        return "".join(outputs)

    def save(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def read(self, name):
        path = self.folder / name
        return path.read_text() if path.exists() else ""

    def _do(self, step):
        if found := _ADD.search(step):
            name, lines = found.groups()
            self.save({name: self.read(name) + lines.replace(", ", "\n") + "\n"})
        elif found := _REPLACE_LINE.search(step):
            name, line = found.groups()
            self.save({name: _LIBRARY_LINE.sub(line, self.read(name))})
        elif found := _REPLACE_TEXT.search(step):
            name, old, new = found.groups()
            self.save({name: self.read(name).replace(old, new)})
        else:
            command = re.search(r"Run `(.*?)`\.$", step)
            assert command, f"The manual does not prepare for this step: {step}"
            self.run(command[1])
