"""Pastes a recipe into a shell in which every program that could change something is a fake."""

import shutil
import subprocess
from typing import NamedTuple

SHELLS = {
    "script": ["sh"],
    # A terminal goes on after a syntax error. By default, zsh's also reads a comment as a command, which ends a chain.
    "terminal": ["bash", "--norc", "--noediting", "+O", "interactive_comments", "-i"],
}
_REAL = ["base64", "cat", "cut", "date", "sh", "tr", "xargs"]
_FAKED = ["az", "azd", "func", "gh", "git", "idempotent-consumers", "make", "pip", "pytest", "python", "rm"]
_SCRIPTS = ["infra/hooks/package.sh", "restore.sh", ".venv/bin/activate"]
_FAKE = """#!/bin/sh
read -r step < "$HOME/next-step"
echo $((step + 1)) > "$HOME/next-step"
printf '%s\\0' "{name} $*" >> "$HOME/calls"
printf '%s\\n' "$OUTPUT"
[ "$step" != "$FAILING_STEP" ]
"""
_TWO_ROWS = "first\nsecond"
"""What a fake prints by default, so that a loop over its output has a later step."""


def unchained(line):
    """Return a line of a recipe as a command of its own, for a test that runs one step at a time."""
    return line.strip().removesuffix(" &&")


class Pasted(NamedTuple):
    calls: list[str]
    exit_code: int
    errors: str


class Shell:
    def __init__(self, folder, kind="script", also_faked=()):
        self._folder = folder
        program, *options = SHELLS[kind]
        self._command = [shutil.which(program), *options]

        for name in [*_SCRIPTS, *(f"bin/{name}" for name in [*_FAKED, *also_faked])]:
            file = folder / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(_FAKE.format(name=file.name))
            file.chmod(0o755)
        for name in _REAL:
            (folder / "bin" / name).symlink_to(shutil.which(name))

    def paste(self, recipe, failing_step=None, output=_TWO_ROWS):
        """Run a recipe without `-e`. Its calls of the fakes are its steps, and are numbered from 1."""
        (self._folder / "next-step").write_text("1\n")
        (self._folder / "calls").write_text("")
        environment = {
            "PATH": str(self._folder / "bin"),
            "HOME": str(self._folder),
            "OUTPUT": output,
            "FAILING_STEP": str(failing_step),
        }

        ended = subprocess.run(  # noqa: S603 - the commands come from this project's documentation
            self._command,
            input=f'{recipe}\ncode=$?\nfalse\necho "still open: $code"\n',
            cwd=self._folder,
            env=environment,
            capture_output=True,
            text=True,
            start_new_session=True,  # An interactive shell would take over pytest's terminal.
            timeout=120,
        )
        _, is_open, exit_code = ended.stdout.rpartition("still open: ")
        assert is_open, f"The recipe ends the reader's shell:\n{recipe}\n{ended.stderr}"

        calls = (self._folder / "calls").read_text().split("\0")[:-1]
        return Pasted(calls, int(exit_code), ended.stderr)

    def assert_each_failure_stops(self, recipe):
        healthy = self.paste(recipe)
        assert healthy.exit_code == 0, healthy.errors
        assert healthy.calls

        for step, call in enumerate(healthy.calls, start=1):
            failed = self.paste(recipe, failing_step=step)
            assert failed.calls[step:] == [], f"The recipe continues after a failure of: {call}"
            assert failed.exit_code != 0, f"The recipe reports success after a failure of: {call}"
