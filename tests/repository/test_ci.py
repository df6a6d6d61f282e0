"""Checks which tests `.ci/run` and the workflows run, and on which Python."""

import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest
import yaml

from tests.support.machine import write_script
from tests.support.source_folders import copy_sources

ROOT = Path(__file__).parents[2]
OPTIMISED = "echo --prefix=/usr --enable-optimizations"
PLAIN = "echo --prefix=/usr"
CONDA = '[ "$1" = create ] || exit 0; mkdir -p "$5/bin"; cp bin/python3.13 "$5/bin/python"'
WITHOUT_NETWORK = f'[ "$1" = -c ] && {PLAIN}'
ON_CONDAS_PYTHON = ["VENV=local/.run/optimised/venv", "PYTHON=CACHE/idempotent-consumers/python/bin/python"]
DEFAULT_TESTS = "TESTS=--without-release-tests"


def workflow(name):
    return yaml.safe_load((ROOT / f".github/workflows/{name}.yml").read_text())


@pytest.fixture
def make_calls(tmp_path, tmp_path_factory, system_tools):
    """Provide a function that runs a copy of `.ci/run`, and returns the arguments of each `make`.

    Every tool except conda is present, and the Python on the PATH is optimised.
    """
    for script in (".ci/run", "local/prepare.sh"):
        (tmp_path / script).parent.mkdir()
        shutil.copy(ROOT / script, tmp_path / script)
    copy_sources(ROOT / "local/toolchain", tmp_path / "local/toolchain")

    tools = tmp_path / "bin"
    write_script(tools / "python3.13", OPTIMISED)
    for tool in ("make", "chromium", "bicep", "actionlint", "pwsh", "zsh"):
        write_script(tools / tool, '(IFS="|"; echo "$*")')
    write_script(tools / "apt-get", "exit 100")
    cache = str(tmp_path_factory.mktemp("cache"))
    environment = {"PATH": f"{tools}:{system_tools}", "XDG_CACHE_HOME": cache}

    def run(arguments):
        command = [tmp_path / ".ci/run", *arguments.split()]
        output = subprocess.check_output(command, env=environment, text=True)  # noqa: S603
        return [line.split("|") for line in output.replace(cache, "CACHE").splitlines()]

    return run


def selected_files(arguments, files):
    """Return those of the files that pytest collects with these folders and --ignore options."""
    ignored = [each.removeprefix("--ignore=") for each in arguments if each.startswith("--ignore=")]
    named = [each for each in arguments if not each.startswith("--ignore=")] or ["tests"]
    assert [each for each in (*named, *ignored) if not (ROOT / each).is_dir()] == []
    return [
        file for file in files if any(map(file.is_relative_to, named)) and not any(map(file.is_relative_to, ignored))
    ]


@pytest.mark.parametrize(("arguments", "selection"), [("", DEFAULT_TESTS), ("tests", "TESTS=tests")])
def test_only_a_run_without_a_selection_leaves_out_the_release_tests(make_calls, arguments, selection):
    assert make_calls(arguments) == [["test"], ["test-slow", selection]]


@pytest.mark.parametrize(
    ("scripts", "variables"),
    [
        ({"bin/micromamba": CONDA}, []),
        ({"bin/python3.13": PLAIN, "bin/micromamba": CONDA}, ON_CONDAS_PYTHON),
        ({"bin/python3.13": PLAIN, "bin/conda": CONDA}, ON_CONDAS_PYTHON),
        ({".venv/bin/python": PLAIN, "bin/conda": CONDA}, ON_CONDAS_PYTHON),
        ({"bin/python3.13": WITHOUT_NETWORK}, []),
        ({"bin/python3.13": PLAIN, "bin/conda": f"{CONDA}; exit 1"}, []),
    ],
)
def test_only_the_slow_tests_move_to_an_optimised_python(make_calls, tmp_path, scripts, variables):
    for name, text in scripts.items():
        write_script(tmp_path / name, text)
    assert make_calls("") == [["test"], ["test-slow", DEFAULT_TESTS, *variables]]


def test_a_missing_zsh_is_installed_for_the_tests(make_calls, tmp_path):
    (tmp_path / "bin/zsh").unlink()
    write_script(tmp_path / "bin/conda", 'mkdir -p "$5/bin"; cp bin/pwsh "$5/bin/${9%=*}"')
    write_script(tmp_path / "bin/make", 'zsh "$1"')
    assert make_calls("") == [["test"], ["test-slow"]]


def test_no_workflow_runs_on_an_ubuntu_image_that_can_change_its_release():
    files = [*ROOT.glob(".github/workflows/*.yml"), *ROOT.glob("shared/**/*.yml.template")]
    images = {job["runs-on"] for file in files for job in yaml.safe_load(file.read_text())["jobs"].values()}
    assert "ubuntu-latest" not in images


def test_another_virtual_environment_leaves_the_usual_one_alone():
    command = ["make", "--dry-run", "--always-make", "test-slow", *ON_CONDAS_PYTHON]
    commands = subprocess.check_output(command, cwd=ROOT, text=True)  # noqa: S603
    assert "local/.run/optimised/venv/bin/python -m pytest" in commands
    assert ".venv" not in commands


def test_the_jobs_run_the_quick_tests_once_and_the_slow_tests_of_each_file_once(make_calls):
    jobs = workflow("test")["jobs"]["test"]["strategy"]["matrix"]["include"]
    calls = [call for job in jobs for call in make_calls(job["arguments"])]
    assert Counter(target for target, *_ in calls) == {"test": 1, "test-slow": 3}
    assert re.search(r"--part slow .*\$\(TESTS\)", (ROOT / "Makefile").read_text())

    files = [file.relative_to(ROOT) for file in ROOT.glob("tests/**/test_*.py")]
    files.append(Path("tests/new_folder/test_new.py"))
    selections = [call[1].removeprefix("TESTS=").split() for call in calls if call[0] == "test-slow"]
    runs = Counter(file for arguments in selections for file in selected_files(arguments, files))
    assert [file for file in files if runs[file] != 1] == []


def test_the_newest_dependencies_are_tested_weekly_and_for_each_change():
    newest = workflow("newest")
    triggers = newest[True]  # YAML reads the key `on` as a boolean.
    [schedule] = triggers["schedule"]
    assert re.fullmatch(r"\d+ \d+ \* \* \d", schedule["cron"])
    assert {"pull_request", "push"} <= triggers.keys()
    assert {"run": "make test-newest"} in newest["jobs"]["newest"]["steps"]


@pytest.mark.parametrize("script", [".ci/oldest", ".ci/newest"])
def test_the_scripts_for_other_versions_name_only_tests_that_exist(script):
    patterns = re.findall(r"tests/[\w/.,{}]+", (ROOT / script).read_text())
    command = ["bash", "-c", f"echo {' '.join(patterns)}"]  # The shell expands the braces.
    paths = subprocess.check_output(command, text=True).split()  # noqa: S603

    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []
