"""Checks what make downloads and creates. Scripts take the place of Python, Node and conda."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from local.dev.azurite import azurite_program
from tests.support.machine import write_script
from tests.support.source_folders import copy_sources

ROOT = Path(__file__).parents[2]
WORKS = "exit 0"
TOO_OLD = "exit 1"
WITHOUT_VENV = 'case "$*" in *ensurepip*) exit 1;; esac'
PYTHON = """
if [ "$2" = venv ]; then
    rm -rf "$4" && mkdir -p "$4/bin" && ln -s "$0" "$4/bin/python" && touch "$4/bin/pip" "$4/bin/activate"
fi
"""
CONDA = """
[ "$1" = create ] || exit 0
echo "$9" >>"$HOME/downloads"
cp -R "$HOME/packages/${9%=*}" "$5"
"""
PAUSING_CONDA = CONDA + '[ -z "${PAUSE:-}" ] || cat "$PAUSE"'
OWN_PYTHON = {"python3": PYTHON}
OWN_NODE = {"node": "echo v20.0.0", "npm": WORKS}


class Machine:
    def __init__(self, home, system_tools):
        self.home = home
        self.cache = home / "cache/idempotent-consumers"
        path = f"{home / 'bin'}:{system_tools}"
        self.environment = {"HOME": str(home), "XDG_CACHE_HOME": str(self.cache.parent), "PATH": path}

        self.install({"micromamba": CONDA})
        write_script(home / "packages/python/bin/python", PYTHON)
        write_script(home / "packages/nodejs/bin/node", "echo v22.0.0")
        write_script(home / "packages/nodejs/bin/npm", WORKS)
        (home / "downloads").touch()

        self.clone = home / "shop"
        copy_sources(ROOT / "local/toolchain", self.clone / "local/toolchain")
        for pattern in ("Makefile", "*.txt", "local/prepare.sh", "local/idempotent-consumers"):
            for file in ROOT.glob(pattern):
                shutil.copy2(file, self.clone / file.relative_to(ROOT))
        with (self.clone / "Makefile").open("a") as makefile:
            makefile.write("\nset-up: $(PYTHON_READY)\n\t@env node --version\n")

    def install(self, scripts):
        for name, text in scripts.items():
            write_script(self.home / "bin" / name, text)

    def start_make(self, *variables):
        command = [shutil.which("make"), "set-up", *variables]
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(command, cwd=self.clone, env=self.environment, process_group=0, **streams)  # noqa: S603

    def make(self, *variables, exit_code=0):
        process = self.start_make(*variables)
        output, _ = process.communicate()
        assert process.returncode == exit_code, output
        return output

    def start_paused_download(self):
        """Return make's process, and a file. Its download finishes when that file is closed."""
        self.install({"micromamba": PAUSING_CONDA, **OWN_NODE})
        os.mkfifo(self.home / "pause")
        process = self.start_make(f"PAUSE={self.home / 'pause'}")
        return process, (self.home / "pause").open("w")

    @property
    def downloads(self):
        return (self.home / "downloads").read_text().split()


@pytest.fixture
def machine(tmp_path, system_tools):
    return Machine(tmp_path / "my home", system_tools)


@pytest.mark.parametrize(
    ("scripts", "downloads"),
    [
        (OWN_PYTHON | OWN_NODE, []),
        ({}, ["python=3.13", "nodejs=22"]),
        ({"micromamba": "exit 127", "conda": CONDA}, ["python=3.13", "nodejs=22"]),
        ({"python3": TOO_OLD, **OWN_NODE}, ["python=3.13"]),
        ({"python3": WITHOUT_VENV, **OWN_NODE}, ["python=3.13"]),
        (OWN_PYTHON | OWN_NODE | {"node": TOO_OLD}, ["nodejs=22"]),
        (OWN_PYTHON | {"node": WORKS}, ["nodejs=22"]),
    ],
)
def test_only_what_is_missing_is_downloaded_and_only_once(machine, scripts, downloads):
    machine.install(scripts)
    machine.make()
    assert machine.make() == ("v22.0.0\n" if "nodejs=22" in downloads else "v20.0.0\n")
    assert machine.downloads == downloads


def test_the_machines_own_versions_win_over_earlier_downloads(machine):
    machine.make()
    shutil.rmtree(machine.clone / ".venv")
    machine.install(OWN_PYTHON | OWN_NODE)
    assert machine.make().endswith("v20.0.0\n")
    assert (machine.clone / ".venv/bin/python").samefile(machine.home / "bin/python3")


@pytest.mark.parametrize(
    ("scripts", "version"),
    [({}, "v22"), (OWN_NODE | {"node": "echo v18.0.0"}, "v22"), ({"node": "echo v20.0.0"}, "v22"), (OWN_NODE, "v20")],
)
async def test_dev_chooses_its_node_as_make_does(machine, monkeypatch, scripts, version):
    machine.make()
    machine.install(scripts)
    for name, value in machine.environment.items():
        monkeypatch.setenv(name, value)

    await azurite_program()
    assert subprocess.getoutput("node --version").startswith(version)  # noqa: S605, S607, ASYNC221


@pytest.mark.parametrize(("script", "cause"), [(TOO_OLD, "is not a working Python"), (WITHOUT_VENV, "ensurepip")])
def test_a_wrong_python_that_is_named_is_an_error(machine, script, cause):
    machine.install({"named": script})
    assert cause in machine.make("PYTHON=named", exit_code=2)
    assert machine.downloads == []


@pytest.mark.parametrize(
    ("scripts", "advice"),
    [
        ({"apt-cache": "exit 100"}, "uv python install"),
        ({"apt-cache": 'echo "Package: $2"'}, "apt-get install"),
        ({"brew": WORKS}, "brew install"),
        (OWN_PYTHON, "nodejs.org"),
    ],
)
def test_a_failed_download_leaves_nothing_and_gives_advice_for_that_system(machine, scripts, advice):
    machine.install({"micromamba": CONDA + "echo no route; exit 1", **scripts})
    output = machine.make(exit_code=2)
    assert advice in output.partition("no route")[2]
    assert list(machine.cache.iterdir()) == []


def test_nothing_is_downloaded_into_the_apps_folder(machine):
    machine.environment["XDG_CACHE_HOME"] = str(machine.clone / ".cache")
    assert "inside the app's folder" in machine.make(exit_code=2)
    assert machine.downloads == []


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_download_is_repeated(machine, number):
    process, pause = machine.start_paused_download()
    with pause:
        os.killpg(process.pid, number)
        process.communicate()
    machine.make()
    assert machine.downloads == ["python=3.13", "python=3.13"]


def test_the_slower_of_two_clones_uses_the_download_of_the_faster(machine):
    other_clone = copy_sources(machine.clone, machine.home / "other")
    slower, pause = machine.start_paused_download()
    with pause:
        machine.clone = other_clone
        machine.make()
        first = (machine.cache / "python").readlink()

    output, _ = slower.communicate()
    assert slower.returncode == 0, output
    assert (machine.cache / "python").readlink() == first
    assert list(machine.cache.glob("python-*")) == [first.parent]


@pytest.mark.parametrize("deleted", ["..", "*-*"])
def test_a_deleted_cache_is_filled_again(machine, deleted):
    machine.make()
    for folder in list(machine.cache.glob(deleted)):
        shutil.rmtree(folder.resolve())
    assert machine.make().endswith("v22.0.0\n")
    assert (machine.clone / ".venv/bin/python").exists()


@pytest.mark.parametrize("missing", ["python", "pip", "activate"])
def test_an_incomplete_environment_is_created_again(machine, missing):
    machine.make()
    (machine.clone / ".venv/bin" / missing).unlink()
    machine.make()
    assert (machine.clone / ".venv/bin" / missing).exists()


@pytest.mark.parametrize(
    ("output", "is_created_again"),
    [("ERROR: No matching distribution found for htpx", False), ("Installing collected packages: httpx", True)],
)
def test_a_failure_of_pip_discards_the_environment_only_if_it_had_begun_to_install(machine, output, is_created_again):
    machine.install({"python3": f'{PYTHON}[ "$2" != pip ] || {{ echo "{output}"; exit 1; }}'})
    assert output in machine.make(exit_code=2)

    machine.install(OWN_PYTHON)
    retried = machine.make()
    assert "Installing Python packages" in retried
    assert ("Creating .venv" in retried) == is_created_again


def test_a_renamed_clone_gets_a_new_environment_once(machine):
    machine.make()
    machine.clone = machine.clone.rename(machine.home / "bikes")
    assert "Creating .venv" in machine.make()
    assert "Creating .venv" not in machine.make()


@pytest.mark.parametrize(
    ("text", "is_kept"), [("an older launcher", False), ("from idempotent_consumers.cli.main import main", True)]
)
def test_the_launcher_is_updated_but_the_command_of_an_installed_package_is_kept(machine, text, is_kept):
    machine.make()
    command = machine.clone / ".venv/bin/idempotent-consumers"
    write_script(command, text)
    machine.make("--what-if=local/idempotent-consumers")
    assert (text in command.read_text()) == is_kept
