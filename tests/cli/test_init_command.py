"""Tests the `idempotent-consumers init` command."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from shared.operations.errors import InvalidRequest
from shared.operations.scaffold import source_from
from tests.infra.arm import Deployment
from tests.infra.compiler import compile_bicep
from tests.infra.package import azd_ignores, core_tools_ignores, kept
from tests.infra.tree import INFRA, ROOT


def contents(folder):
    files = [path for path in Path(folder).rglob("*") if path.is_file() and path.suffix != ".pyc"]
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def test_a_new_project_has_no_drift_and_passes_its_own_tests(cli):
    assert cli("init", "shop")[1]["manual_steps"] == []
    assert cli("topology", "--check", "--app", "shop")[0] == 0
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    ended = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd="shop", env=environment, capture_output=True, text=True
    )
    assert "2 passed in" in ended.stdout, ended.stdout
    assert ended.stderr == ""


def test_the_templates_are_the_repositorys_own_and_name_nothing_of_the_sample(cli):
    cli("init")
    assert contents("infra") == contents(INFRA)
    assert {os.access(path, os.X_OK) for path in Path("infra/hooks").glob("*.sh")} == {True}
    sample = re.compile(rb"retail|payment|customer|stock|movement|price_|orders|_order|order-|shared/", re.IGNORECASE)
    files = contents("infra") | {"azure.yaml": Path("azure.yaml").read_bytes()}
    # `paymentsUrl` and `shared/topology.json` belong to the sample app, but are allowed for backward compatibility.
    released = re.compile(rb"[pP]aymentsUrl|shared/topology\.json")
    assert {name: found for name, text in files.items() if (found := sample.findall(released.sub(b"", text)))} == {}


def test_the_templates_compile_and_create_one_queue_and_one_container(cli):
    cli("init")
    deployed = Deployment(compile_bicep(Path("infra/main.bicep")), environmentName="dev", location="westeurope")
    assert (list(deployed.of("/queues")), list(deployed.of("sqlDatabases/containers"))) == (["orders"], ["customers"])
    assert deployed.of("EventHub/namespaces") == {}
    alerts = len(deployed.of("scheduledQueryRules")), len(deployed.of("metricAlerts"))
    assert alerts == (15, 4), "the documented idle cost counts these"


@pytest.mark.parametrize("tool", [azd_ignores, core_tools_ignores])
def test_local_state_is_neither_deployed_nor_committed(cli, tool):
    cli("init")
    for name in (".idempotent-consumers/.lock", ".azure/.env", ".venv/pyvenv.cfg", "local.settings.json"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).touch()
        assert azd_ignores(Path(".gitignore").read_text().splitlines())(name)
    packaged = kept(tool(Path(".funcignore").read_text().splitlines()), Path())
    assert list(packaged) == ["function_app.py", "host.json", "requirements.txt", "topology.json"]


@pytest.mark.parametrize(("folder", "name"), [('a/My "Shop" $1', "my-shop-1"), ("2027", "2027"), ("店", "app")])
def test_any_folder_gives_a_valid_name(cli, folder, name):
    cli("init", folder)
    assert yaml.safe_load(Path(folder, "azure.yaml").read_text())["name"] == name
    topology = json.loads(Path(folder, "topology.json").read_text())
    assert (topology["database"], topology["queues"]["orders"]["maxDeliveryCount"]) == (name, 100)


def test_a_second_run_restores_only_what_is_missing(cli):
    cli("init")
    Path("order.json").unlink()
    assert cli("init")[1]["created"] == ["order.json"]


def test_an_existing_project_keeps_its_files_and_gets_a_list_of_edits(cli):
    Path("function_app.py").write_text("import azure.functions as func\napp = func.FunctionApp()\n")
    Path("requirements.txt").write_text("azure-functions\n")
    Path("requirements-dev.txt").write_text("Idempotent_Consumers[cli] @ file:///x.whl\n", "utf-16")
    Path("host.json").write_text('{"version": "2.0"}', "utf-8-sig")
    Path(".funcignore").write_text(".azure/\n.python_packages\n")
    before = contents(".")
    code, result = cli("init")
    assert code == 0
    assert before.items() <= contents(".").items()
    assert {"infra/main.bicep", "topology.json"} <= set(result["created"])
    assert not Path("test_function_app.py").exists()
    expected = ["[app] @ file:", ": .idempotent-consumers", "Remove .python_packages", "telemetryMode", "IdempotentApp"]
    assert all(part in step for part, step in zip(expected, result["manual_steps"], strict=True))


def test_init_writes_nothing_if_a_file_has_the_name_of_a_required_folder(cli):
    Path("infra").touch()
    assert "infra is a file" in cli("init")[1]["error"]
    assert contents(".") == {"infra": b""}


@pytest.mark.parametrize(
    ("record", "source"),
    [
        ({"url": "file:///a%20b/x.whl", "archive_info": {}}, "file:///a%20b/x.whl"),
        (
            {"url": "ssh://git@example.org/x", "vcs_info": {"vcs": "git", "commit_id": "abc"}, "subdirectory": "lib"},
            "git+ssh://git@example.org/x@abc#subdirectory=lib",
        ),
    ],
)
def test_requirements_point_to_where_the_package_came_from(record, source):
    assert source_from(json.dumps(record)) == source


def test_an_unknown_origin_needs_the_source_option(cli):
    with pytest.raises(InvalidRequest, match="--source"):
        source_from(None)
    assert cli("init", "--source", "a b.whl")[0] == 2
    Path("a b.whl").touch()
    cli("init", "--source", "a b.whl")
    assert f"[app] @ {Path.cwd().as_uri()}/a%20b.whl\n" in Path("requirements.txt").read_text()
