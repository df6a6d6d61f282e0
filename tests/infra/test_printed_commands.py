"""Pastes the commands that hooks, alerts and the workbook print into an interactive shell."""

import re
import shlex
import shutil
import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from .resource_manager import APP, SITES
from .test_environments import advice
from .tree import INFRA

SHELLS = {"bash": ["--norc", "--noediting", "+O", "interactive_comments", "-i"], "zsh": ["-f", "-i", "+Z", "-s"]}
PROGRAMS = ("az", "azd", "gh", "idempotent-consumers")


@pytest.fixture(params=SHELLS)
def paste(request, tmp_path):
    """Provide a function that pastes commands, and returns the words that each one's program has received."""
    if not (shell := shutil.which(request.param)):
        pytest.skip(f"Put `{request.param}` on the PATH.")
    fakes = [f"{program}() {{ printf '%s\\t' {program} \"$@\"; echo; }}" for program in PROGRAMS]

    def run(*commands):
        ended = subprocess.run(  # noqa: S603
            [shell, *SHELLS[request.param]],
            input="\n".join([*fakes, *commands, ""]),
            cwd=tmp_path,
            env={"PATH": str(tmp_path), "HOME": str(tmp_path)},
            capture_output=True,
            text=True,
            start_new_session=True,  # An interactive shell would otherwise take over the terminal.
        )
        return [line.split("\t")[:-1] for line in ended.stdout.splitlines() if "\t" in line]

    return run


def test_each_quoted_command_arrives_as_it_is_written(paste):
    commands = []
    for pattern, mark in (("hooks/**/*.py", "`"), ("**/*.bicep", '"'), ("workbook.json", "`")):
        text = "".join(path.read_text() for path in sorted(INFRA.glob(pattern)))
        found = re.findall(rf"{mark}((?:{'|'.join(PROGRAMS)}) [^{{\n]*?){mark}", text)
        assert found, pattern
        commands += found

    assert paste(*commands) == [shlex.split(command) for command in commands]


def test_a_name_in_a_command_stays_text(project, paste):
    names = ["=ls", "$Default", "#1", "a[0]*", "it's!now", "~", "{a,b}"]
    allowing = [import_module("azd").command_to_allow([name]) for name in names]
    deleting = [import_module("subscription_rules")._az("delete", {"--name": name}) for name in names]
    assert [words[-1] for words in paste(*allowing, *deleting)] == names * 2


def test_the_placeholder_for_a_subscription_is_no_redirection(project, monkeypatch, paste):
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "")
    with pytest.raises(SystemExit) as stop:
        import_module("preprovision").check_subscription()
    assert paste(advice(str(stop.value), "azd env set")) == [["azd", "env", "set", "AZURE_SUBSCRIPTION_ID", "<id>"]]


def test_the_name_of_an_environment_may_have_parentheses(resource_manager, monkeypatch, paste):
    Path("azure.yaml").write_text("name: billing")
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "s")
    monkeypatch.setenv("AZURE_ENV_NAME", "dev(2)")
    monkeypatch.setenv("AZURE_RESOURCE_GROUP", "rg-dev")
    resource_manager[SITES] = [{"id": APP, "tags": {"azd-service-name": "api", "azd-project-name": "shop"}}]

    with pytest.raises(SystemExit) as stop:
        import_module("owner").check()
    assert paste(advice(str(stop.value), "azd env new")) == [["azd", "env", "new", "billing-dev(2)"]]
