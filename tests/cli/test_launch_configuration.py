"""`init` writes the configuration that attaches to `dev --debug`, and never changes an existing file."""

import json
from pathlib import Path

import pytest

from local.dev.debug_port import USUAL_PORT
from shared.operations.project.launch_configuration import has_configuration
from tests.infra.tree import ROOT

FILE = Path(".vscode/launch.json")
ATTACH = '"type": "debugpy", "request": "attach", "connect": {"host": "localhost", "port": 9091}'


def init(cli):
    code, result = cli("init", "--no-infra", "--source", "https://example.invalid/x.whl")
    assert code == 0
    return result["manual_steps"]


def test_a_new_project_and_this_repository_attach_to_the_port_of_dev(cli):
    assert init(cli) == []
    [written] = json.loads(FILE.read_text())["configurations"]
    assert (written["request"], written["connect"]) == ("attach", {"host": "127.0.0.1", "port": USUAL_PORT})
    assert has_configuration(ROOT)


@pytest.mark.parametrize(
    ("text", "fits"),
    [
        (f'// ours\n{{"configurations": [1, {{{ATTACH}}},]}}', True),
        (f'{{"configurations": [{{{ATTACH}, "preLaunchTask": "func: host start"}}]}}', False),
        (f'{{"configurations": [{{{ATTACH.replace("9091", "5678")}}}]}}', False),
        ('{"configurations": null}', False),
        ("{ broken", False),
        ("", False),
    ],
)
def test_an_existing_file_is_kept_and_the_advice_makes_it_fit(cli, text, fits):
    FILE.parent.mkdir()
    FILE.write_text(text, "utf-8-sig")
    steps = init(cli)
    assert (FILE.read_text("utf-8-sig"), len(steps)) == (text, 0 if fits else 1)
    for step in steps:
        FILE.write_text(f'{{"configurations": [{step.partition("launch.json: ")[2]}]}}')
        assert init(cli) == []


def test_a_file_named_like_the_editors_folder_does_not_stop_init(cli):
    FILE.parent.touch()
    assert "launch.json" in str(init(cli))


def test_debug_needs_the_host(cli):
    code, result = cli("dev", "--debug", "--no-host")
    assert code != 0
    assert "--no-host starts none" in result["error"]


def test_func_goes_with_neither_debug_nor_no_host(cli):
    assert "--func starts none" in cli("dev", "--func", "--debug")[1]["error"]
    assert "--no-host leaves that to you" in cli("dev", "--func", "--no-host")[1]["error"]


@pytest.mark.parametrize("option", ["--func", "--no-host"])
def test_a_log_level_that_core_tools_would_ignore_is_refused(cli, option):
    assert f"{option} uses Core Tools" in cli("dev", option, "--log-level", "debug")[1]["error"]


@pytest.mark.parametrize("options", [["--log-level", "debug"], ["--func", "--log-level", "INFO"]], ids=str)
def test_a_log_level_that_takes_effect_is_not_refused(cli, options):
    assert "nor --json" in cli("dev", *options)[1]["error"], "the fixture's --json is checked after the level"
