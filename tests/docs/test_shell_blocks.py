"""Checks that commands mean the same in an interactive zsh, the default shell of macOS, as in a bash script.

That zsh has no comments, refuses a pattern that matches no file, and does not split a variable into words. Without zsh,
an interactive bash with the first two of those rules takes its place.
"""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.machine import write_script
from tests.support.recipes import SHELLS
from tests.support.terminal import run_in

from .markdown import shell_blocks

BLOCKS = dict(shell_blocks())
TERMINAL = ["zsh", "--no-rcs", "-i"] if shutil.which("zsh") else [*SHELLS["terminal"], "-O", "failglob"]
FAKE = """
call=${0##*/}
for argument; do call="$call [$argument]"; done
printf '%s\\n' "$call" >> "$HOME/calls"
echo two words
"""
BUILTINS = """
cd() { fake cd "$@"; }
echo() { fake echo "$(builtin echo "$@")"; }
"""


def paste(shell, commands, home):
    """Return the calls of the fakes and the shell's errors. The calls are sorted, because a pipeline has no order."""
    (home / "calls").write_text("")
    ended = subprocess.run(  # noqa: S603 - the commands come from this project
        [shutil.which(shell[0]), *shell[1:]],
        input=f"{BUILTINS}{commands}\n",
        cwd=home,
        env={"PATH": str(home / "bin"), "HOME": str(home)},
        capture_output=True,
        text=True,
        errors="replace",
        start_new_session=True,  # An interactive shell would take over pytest's terminal.
        timeout=120,
    )
    return sorted((home / "calls").read_text().splitlines()), ended.stderr


def assert_can_be_pasted(commands, home):
    """Every word that could name a program becomes a fake, except `mkdir`, whose folder a redirection can need."""
    for file in ("bin/fake", ".venv/bin/python"):
        write_script(home / file, FAKE)
    for file in (".venv/bin/activate", "vendor/idempotent_consumers-1.whl"):
        write_script(home / file, "")
    write_script(home / "bin/mkdir", f'{shutil.which("mkdir")} -p "$@"')
    for word in set(re.findall(r"[a-z][a-z\d.-]*", commands)) - {"fake", "mkdir"}:
        (home / "bin" / word).symlink_to("fake")

    intended, errors = paste(["bash"], commands, home)
    assert errors == "", commands
    assert intended, commands

    pasted, errors = paste(TERMINAL, commands, home)
    assert pasted == intended, errors
    assert "command not found" not in errors


@pytest.mark.parametrize("name", BLOCKS)
def test_every_shell_block_can_be_pasted(tmp_path, name):
    assert_can_be_pasted(BLOCKS[name], tmp_path)


def test_the_next_steps_of_init_can_be_pasted(tmp_path):
    printed = run_in(tmp_path, "init", "shop", "--no-infra").out
    steps = re.findall(r"(?m)^  (.*)", printed.partition("Next:\n")[2])
    assert_can_be_pasted("\n".join(steps).replace(sys.executable, "python"), tmp_path)


@pytest.mark.parametrize(
    "commands", ["make run  # once", "# First:\nmake run", "pip install .[cli]", "curl host?a=1", "azd env new <name>"]
)
def test_a_block_that_cannot_be_pasted_is_found(tmp_path, commands):
    with pytest.raises(AssertionError):
        assert_can_be_pasted(commands, tmp_path)
