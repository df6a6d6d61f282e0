"""Runs the git commands of docs/changes.md."""

import os
import re
import shutil
import subprocess

import pytest

from .pages import path_of

PAGE = path_of("changes.md").read_text()
[CONNECT] = re.findall(r"^git fetch .*", PAGE, re.MULTILINE)
[PULL] = re.findall(r"^git pull .*? main", PAGE, re.MULTILINE)
IDENTITY = {f"GIT_{role}_{part}": "shop" for role in ("AUTHOR", "COMMITTER") for part in ("NAME", "EMAIL")}
OLD = {"library.py": "version = 1\n", "moved.py": "steps = 3\n", "function_app.py": "sample = True\n"}


def run(folder, commands):
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "GIT_CONFIG_NOSYSTEM": "1", **IDENTITY}
    return subprocess.run(  # noqa: S603 - the commands come from this project
        ["/bin/sh", "-c", commands], cwd=folder, env=environment, capture_output=True, text=True, timeout=60
    )


def commit(folder, files):
    """Make `files` the content of the repository in `folder`, and return the commit's id."""
    folder.mkdir(exist_ok=True)
    for file in folder.glob("*.py"):
        file.unlink()
    for name, text in files.items():
        (folder / name).write_text(text)

    ran = run(folder, "git init -q -b main && git add --all && git commit -q -m Change && git rev-parse HEAD")
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_a_copy_without_history_merges_a_new_version_and_keeps_its_own_changes(tmp_path):
    upstream, copy = tmp_path / "upstream", tmp_path / "copy"
    own = {"function_app.py": "sample = False\n", "lockers.py": "doors = 8\n"}
    new = {"library.py": "version = 2\n", "renamed.py": OLD["moved.py"], "function_app.py": OLD["function_app.py"]}
    copied = commit(upstream, OLD)
    commit(copy, OLD | own)
    commit(upstream, new)

    pull = PULL.replace("origin", str(upstream)) + " --no-edit"
    assert run(copy, pull).returncode != 0

    connect = CONNECT.replace("<repository URL>", str(upstream)).replace("<commit>", copied)
    merged = run(copy, f"{connect} && {pull}")
    assert merged.returncode == 0, merged.stdout + merged.stderr
    assert {file.name: file.read_text() for file in copy.glob("*.py")} == new | own
