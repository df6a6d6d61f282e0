"""What is deployed is what was tested: the package of either tool, loaded with nothing else on the path."""

import shutil
import subprocess
from importlib.metadata import distribution
from pathlib import Path

import pytest
import yaml

import function_app
from tests.unit.infra.package import (
    INDEX,
    LIBRARIES,
    LOAD,
    azd_ignores,
    command,
    core_tools_ignores,
    installed_for,
    kept,
    link_libraries,
    requirements,
)
from tests.unit.infra.tree import ROOT

FUNCIGNORE = (ROOT / ".funcignore").read_text().splitlines()
TOOLS = {"azd": azd_ignores(FUNCIGNORE), "Core Tools": core_tools_ignores(FUNCIGNORE)}
DEPLOYED = {"function_app.py", "host.json", "idempotent_consumers.py", "requirements.txt", "shared", "topology.json"}
MADE = {".python_packages", "__pycache__"}
"""What infra/hooks/package.* add."""
LEFTOVERS = [
    "local/.run/traces.jsonl", ".venv/.ready", "local.settings.json", ".azure/dev/.env", ".git/config",
    ".github/workflows/test.yml", "tests/unit/test_keys.py", ".hypothesis/x", ".mypy_cache/x", "dist/x.whl",
    ".idempotent-consumers/settings.json",
    "bench/README.md", ".vscode/tasks.json", ".devcontainer/devcontainer.json", "docs/decisions/0001.md",
]  # fmt: skip


@pytest.mark.parametrize("tool", TOOLS)
def test_the_package_is_the_app_and_nothing_else(tool):
    """Whatever appears at the top level is either needed or left out on purpose."""
    assert {Path(name).parts[0] for name in kept(TOOLS[tool])} - MADE == DEPLOYED


@pytest.mark.parametrize("tool", TOOLS)
def test_nothing_local_and_no_test_is_inside(tool):
    """Of this very checkout, with all that running the tests has left in it."""
    ours = [Path(name) for name in kept(TOOLS[tool]) if Path(name).parts[0] != ".python_packages"]
    assert not [name for name in ours if name.parts[0] in {"local", "tests"} or name.name.startswith("test_")]


@pytest.mark.parametrize("path", LEFTOVERS)
@pytest.mark.parametrize("tool", TOOLS)
def test_what_lies_about_in_a_working_tree_is_left_out(tool, path):
    """Caches, logs, secrets of a developer and tests, wherever they lie."""
    assert TOOLS[tool](path)


@pytest.mark.parametrize("path", ["shared/local_time.py", "shared/docs/x.json", str(LIBRARIES / "azure/core/x.py")])
@pytest.mark.parametrize("tool", TOOLS)
def test_what_only_looks_like_it_is_kept(tool, path):
    """A name that is left out at the top is kept further down."""
    assert not TOOLS[tool](path)


@pytest.mark.parametrize("folder", [Path(), Path("shared/retail"), LIBRARIES / "azure/core"])
@pytest.mark.parametrize("tool", TOOLS)
def test_compiled_files_are_deployed(tool, folder):
    """An instance that has to compile takes three times as long to start."""
    assert not TOOLS[tool](str(folder / "__pycache__" / "x.cpython-313.pyc"))


@pytest.fixture(scope="module", params=TOOLS)
def package(request, tmp_path_factory) -> Path:
    """A folder with what one tool packs, and what requirements.txt brings."""
    folder = tmp_path_factory.mktemp("package")
    for name in kept(TOOLS[request.param]):
        if Path(name).parts[0] != ".python_packages":
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)  # with its time, so that its compiled file stays valid
    link_libraries(folder / LIBRARIES, installed_for(requirements()))
    return folder


def decorated() -> int:
    """How many functions function_app.py declares."""
    return len(function_app.app.get_functions())


def run(script: list[str], folder: Path) -> str:
    ended = subprocess.run(script, cwd=folder, capture_output=True, text=True, timeout=120, check=False)  # noqa: S603
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.strip()


def test_the_app_loads_with_what_is_packaged(package):
    """Neither a file of ours nor a distribution is missing, and nothing of this machine helps."""
    path = [str(package), str(package / LIBRARIES)]
    assert int(run(command(LOAD, path=path), package)) == decorated()


def test_the_worker_indexes_every_function_of_the_package(package, tmp_path):
    """Microsoft's worker comes with its own library and no more, as on the plan."""
    link_libraries(tmp_path, {"azure-functions-runtime"})
    (tmp_path / "local").symlink_to(ROOT / "local")
    path = [str(package), str(package / LIBRARIES), str(tmp_path)]
    assert int(run(command(INDEX, path=path, app=str(package)), package)) == decorated()


def test_a_package_without_a_distribution_does_not_load(package, tmp_path):
    """The test above can fail: without pydantic nothing is there."""
    link_libraries(tmp_path, installed_for([one for one in requirements() if one.name != "pydantic"]))
    ended = subprocess.run(  # noqa: S603 - our own interpreter and script
        command(LOAD, path=[str(package), str(tmp_path)]), cwd=package, capture_output=True, text=True, check=False
    )
    assert "No module named 'pydantic'" in ended.stderr


def test_versions_of_the_package_are_those_that_were_tested():
    """Everything that requirements.txt brings is pinned in constraints.txt, in the version that is installed here."""
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pinned = {name.lower().replace("_", "-"): version for name, version in (line.split("==") for line in lines)}
    for name in installed_for(requirements()):
        assert pinned[name.replace("_", "-")] == distribution(name).version, name


def test_azd_builds_no_other_package():
    project = yaml.safe_load((ROOT / "azure.yaml").read_text())
    (service,) = project["services"].values()
    assert service["remoteBuild"] is False
    assert project["requiredVersions"]["azd"] == ">= 1.23.5", "the first that knows remoteBuild of a function app"
