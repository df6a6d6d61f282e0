"""Tests that run the azd hooks in a temporary project folder."""

import base64
import json
import re
import shutil
import subprocess
import sys
import zipfile
from contextlib import nullcontext
from datetime import date
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from .conftest import VERSION
from .hook_runner import hooks_of, start_hook
from .tree import ROOT, files

HOOKS = hooks_of(ROOT / "azure.yaml")
BUDGET = "/subscriptions/s/resourceGroups/rg-dev/providers/Microsoft.Consumption/budgets/monthly"
MAIL = {"MailUrl": {"variable": "MAIL_URL", "default": "https://mail.invalid", "requiredBy": ["mail"]}}


def set_variables(**values):
    for name, value in values.items():
        Path("variables", name).write_text(value)


def run_hook(event, **environment):
    """Start a hook as azd does, with only `bin/` on the PATH. The fake `python3` there reports an old version.

    The project's path has a space, and its scripts are not executable, as after a commit on Windows.
    """
    for script in Path("infra/hooks").glob("*.sh"):
        script.chmod(0o644)
    if not Path("bin/python3").exists():
        for tool in ("sh", "cat", "cut", "dirname", "head", "tr"):
            Path("bin", tool).symlink_to(shutil.which(tool))
        Path("bin/python3").write_text("#!/bin/sh\necho 3.11\n")
        Path("bin/python3").chmod(0o755)
    environment = {"PATH": str(Path("bin").resolve()), "PYTHON": sys.executable} | environment
    return start_hook(HOOKS[event], Path.cwd(), environment)


def test_azd_runs_each_hook_on_both_platforms():
    for event, name in {
        "preprovision": "preprovision",
        "postprovision": "local-settings",
        "predeploy": "predeploy",
        "prepackage": "prepackage",
        "predown": "predown",
    }.items():
        assert HOOKS[event]["posix"]["run"] == f"sh infra/hooks/{name}.sh"
        assert HOOKS[event]["windows"]["run"] == f"infra/hooks/{name}.ps1"
        for suffix in ("sh", "ps1"):
            assert name.replace("-", "_") in (ROOT / f"infra/hooks/{name}.{suffix}").read_text()


def test_azd_keeps_the_warnings_of_the_project_hooks_on_the_screen():
    hooks = yaml.safe_load((ROOT / "azure.yaml").read_text())["hooks"]
    assert all(entry.get("interactive") for hook in hooks.values() for entry in hook.values())


@pytest.mark.parametrize("written", [f"{VERSION}\n", f"\ufeff{VERSION}.1\r\n"])
def test_hook_finds_the_required_python_when_python3_is_too_old(project, written):
    Path(".python-version").write_text(written)
    Path(f"bin/python{VERSION}").symlink_to(sys.executable)
    assert "Nothing is provisioned" in run_hook("postprovision", PYTHON="").stdout
    assert not Path(".azure").exists()


@pytest.fixture
def python_3_15(project):
    """Make the project ask for Python 3.15, and return a Python that claims that version when `run.sh` asks."""
    Path(".python-version").write_text("\ufeff3.15.1\r\n")
    python = project / "bin/python3.15"
    python.write_text(f'#!/bin/sh\nif [ "$1" = -c ]; then echo 3.15; else exec "{sys.executable}" "$@"; fi\n')
    python.chmod(0o755)
    return str(python)


@pytest.mark.parametrize("event", ["preprovision", "prepackage", "predeploy"])
def test_a_python_that_azures_worker_cannot_run_is_not_deployed(python_3_15, event):
    result = run_hook(event, PYTHON=python_3_15, PIP_NO_INDEX="1")
    assert result.returncode == 1
    assert "cannot run this library on Python 3.15" in result.stderr


def test_an_environment_with_such_a_python_can_still_be_operated(python_3_15):
    assert run_hook("postprovision", PYTHON=python_3_15).returncode == 0


@pytest.mark.parametrize(
    ("written", "running", "refused"),
    [
        ("3.14.9", (3, 14, 9), None),
        ("3.9", (3, 12, 0), None),
        (None, (3, 14, 0), None),
        ("3.15", (3, 14, 0), "3.15"),
        ("3.14", (3, 15, 0), "3.15"),
        ("4.0", (3, 13, 0), "4.0"),
    ],
)
def test_both_the_provisioned_and_the_packaged_python_must_be_supported(
    project, monkeypatch, written, running, refused
):
    """They can differ, because `python infra/hooks/package.py` runs with any Python."""
    Path(".python-version").unlink()
    if written:
        Path(".python-version").write_text(written)
    python_version = import_module("python_version")
    monkeypatch.setattr(python_version, "sys", SimpleNamespace(version_info=running, exit=sys.exit))

    with pytest.raises(SystemExit, match=f"on Python {refused}") if refused else nullcontext():
        python_version.check()


def test_a_hook_stays_in_its_project_if_cdpath_leads_to_another(project, tmp_path):
    (tmp_path / "another/infra/hooks").mkdir(parents=True)
    assert "Nothing is provisioned" in run_hook("postprovision", CDPATH=str(tmp_path / "another")).stdout


@pytest.mark.parametrize("python", ["", "python3"])
def test_wrong_python_version_gives_a_one_line_error_that_names_the_python_variable(project, python):
    result = run_hook("prepackage", PYTHON=python)
    (line,) = result.stderr.splitlines()
    assert result.returncode == 1
    assert "PYTHON=" in line
    assert VERSION in line


def test_each_environment_gets_its_own_settings_file_and_local_settings_json_is_not_written(project):
    deployment = {"connections": {"serviceBus": ["Bus"]}, "appSettings": MAIL}
    Path("topology.json").write_text(json.dumps({"deployment": deployment}))
    for name, address in [("prod", "outdated"), ("prod", "prod"), ("dev", "dev")]:
        set_variables(**dict.fromkeys(files()["main"].outputs, address))
        set_variables(AZURE_ENV_NAME=name, EventHubConnection__fullyQualifiedNamespace="", MAIL_URL="https://real")
        assert run_hook("postprovision").returncode == 0
    for name in ("prod", "dev"):
        content = json.loads(Path(".azure", name, "settings.json").read_text())
        assert (content["DeployedValues"], content["AppUrl"]) == (True, name)
        assert content["Values"] == {
            "FUNCTIONS_WORKER_RUNTIME": "python",
            "AzureWebJobsStorage__accountName": name,
            "Bus__fullyQualifiedNamespace": name,
            "CosmosConnection__accountEndpoint": name,
            "APPLICATIONINSIGHTS_CONNECTION_STRING": name,
        }
    assert not Path("local.settings.json").exists()


@pytest.mark.parametrize("value", ["", 'https://m/"$(x)\\é', ' ["a"]\r\n\n'])
def test_an_azd_variable_reaches_the_template_unchanged(resource_manager, value):
    Path("topology.json").write_text(json.dumps({"deployment": {"appSettings": MAIL}}))
    set_variables(MAIL_URL=value)
    import_module("preprovision").set_variables(date(2027, 1, 9))
    passed = json.loads(base64.b64decode(Path("variables/APP_VARIABLES").read_text()))
    assert passed == ({"MailUrl": value} if value else {})


@pytest.mark.parametrize(
    ("response", "stored", "start"),
    [
        pytest.param(404, "", "2027-01-01", id="new"),
        pytest.param(
            {"timePeriod": {"startDate": "2026-11-01T00:00:00Z"}}, "", "2026-11-01", id="later, in a pipeline"
        ),
        pytest.param(404, "2026-11-01", "2027-01-01", id="after azd down"),
        pytest.param(503, "2026-11-01", "2026-11-01", id="lookup fails"),
    ],
)
def test_existing_budget_keeps_its_start_date_and_a_new_one_starts_this_month(
    resource_manager, response, stored, start
):
    resource_manager[BUDGET] = response
    set_variables(AZURE_SUBSCRIPTION_ID="s", AZURE_ENV_NAME="dev", MONTHLY_BUDGET="50", BUDGET_START=stored)
    set_variables(ALERT_EMAIL="ops@example.org")
    import_module("preprovision").set_variables(date(2027, 1, 9))
    assert Path("variables/BUDGET_START").read_text() == start


@pytest.mark.parametrize(
    ("on_github", "advice"),
    [("", "Set MAIL_URL with `azd env set`"), ("true", "Set MAIL_URL with `gh variable set`, and list .* under `env`")],
)
def test_a_setting_without_value_or_default_stops_provisioning(resource_manager, monkeypatch, on_github, advice):
    monkeypatch.setenv("GITHUB_ACTIONS", on_github)
    Path("topology.json").write_text(json.dumps({"deployment": {"appSettings": {"Url": {"variable": "MAIL_URL"}}}}))
    with pytest.raises(SystemExit, match=advice):
        import_module("preprovision").set_variables(date(2027, 1, 9))


@pytest.mark.parametrize(
    ("address", "section"),
    [
        ("ServiceBusConnection__fullyQualifiedNamespace", "queues"),
        ("ServiceBusConnection__fullyQualifiedNamespace", "topics"),
        ("EventHubConnection__fullyQualifiedNamespace", "eventHubs"),
        ("CosmosConnection__accountEndpoint", "containers"),
    ],
)
def test_an_address_may_be_unset_only_if_the_templates_create_its_resource(project, address, section):
    topology = {"deployment": {"appSettings": {address: {"variable": "SHARED"}}}}
    app_variables = import_module("preprovision").app_variables
    Path("topology.json").write_text(json.dumps(topology))
    with pytest.raises(SystemExit, match="Set SHARED with "):
        app_variables()

    Path("topology.json").write_text(json.dumps(topology | {section: {"orders": {}}}))
    assert app_variables() == {}


SUBNETS = {"PRIVATE_NETWORKING": "true", "APP_SUBNET_ID": "a", "ENDPOINT_SUBNET_ID": "b"}


@pytest.mark.parametrize(
    ("variables", "error"),
    [
        (SUBNETS | {"PRIVATE_NETWORKING": "false"}, "APP_SUBNET_ID has no effect without PRIVATE_NETWORKING=true"),
        (SUBNETS | {"PRIVATE_NETWORKING": ""}, "ENDPOINT_SUBNET_ID has no effect without PRIVATE_NETWORKING=true"),
        (SUBNETS | {"APP_SUBNET_ID": ""}, "ENDPOINT_SUBNET_ID has no effect without APP_SUBNET_ID"),
        (SUBNETS | {"ENDPOINT_SUBNET_ID": ""}, "APP_SUBNET_ID has no effect without ENDPOINT_SUBNET_ID"),
        (SUBNETS | {"ADDRESS_SPACE": "10.8.0.0/22"}, "ADDRESS_SPACE has no effect with your own subnets"),
        ({"ADDRESS_SPACE": "10.8.0.0/22"}, "ADDRESS_SPACE has no effect without PRIVATE_NETWORKING"),
        ({"PRIVATE_DNS_ZONES": "False"}, "PRIVATE_DNS_ZONES has no effect without PRIVATE_NETWORKING"),
        ({"COSMOS_MAX_THROUGHPUT": "1000"}, "COSMOS_MAX_THROUGHPUT has no effect in an app without"),
        ({"LOCK_DATABASE": "true"}, "LOCK_DATABASE has no effect in an app without"),
        ({"TARGET_BASED_SCALING": "false"}, "TARGET_BASED_SCALING has no effect in an app without"),
    ],
)
def test_a_variable_that_would_be_ignored_stops_provisioning(project, variables, error):
    set_variables(**variables)
    with pytest.raises(SystemExit, match=error):
        import_module("preprovision").set_variables(date(2027, 1, 9))
    assert not Path("variables/APP_VARIABLES").exists()


def test_a_budget_without_an_address_only_warns(project, capsys):
    set_variables(MONTHLY_BUDGET="50")
    import_module("preprovision").set_variables(date(2027, 1, 9))
    assert "MONTHLY_BUDGET has no effect without ALERT_EMAIL" in capsys.readouterr().out
    assert Path("variables/APP_VARIABLES").exists()


def test_defaults_and_variables_that_take_effect_are_accepted(project):
    """A pipeline sets every variable to its default."""
    ignored = import_module("preprovision").ignored_variables
    set_variables(**dict(re.findall(r"\$\{(\w+)=(.+?)\}", (ROOT / "infra/main.parameters.json").read_text())))
    assert list(ignored()) == []
    shutil.copy(ROOT / "topology.json", project)
    set_variables(**SUBNETS, PRIVATE_DNS_ZONES="false", MONTHLY_BUDGET="50", ALERT_EMAIL="ops@example.org")
    set_variables(COSMOS_MAX_THROUGHPUT="1000", LOCK_DATABASE="true", TARGET_BASED_SCALING="false")
    assert list(ignored()) == []


def test_the_smoke_test_gets_the_deployed_names(project):
    settings = MAIL | {"Stage": {"variable": "STAGE", "default": "dev"}, "Bank__Db": {"default": "bank"}}
    topology = {"queues": {"in-%Stage%": {}}, "database": "%Bank:Db%", "deployment": {"appSettings": settings}}
    Path("topology.json").write_text(json.dumps(topology))
    set_variables(AZURE_ENV_NAME="p", AzureWebJobsStorage__accountName="s", STAGE="prod", MAIL_URL="https://real")
    assert import_module("azd").resolve("in-%Stage%") == "in-prod"


def test_entity_missing_from_topology_json_stops_provisioning(project):
    source = "from idempotent_consumers.app import IdempotentApp\napp = IdempotentApp()\napp.queue('deposits')\n"
    Path("function_app.py").write_text(source)
    result = run_hook("preprovision", PYTHONPATH=str(ROOT), PIP_NO_INDEX="1")
    assert result.returncode == 1
    assert "add queues.deposits" in result.stdout
    assert not Path("variables/APP_VARIABLES").exists()


def test_the_app_is_checked_with_the_settings_that_it_will_have(project, resource_manager):
    helpers = Path("infra/hooks/azd.py")
    helpers.write_text(helpers.read_text().replace("https://management.azure.com", resource_manager.url))
    set_variables(AZURE_ENV_NAME="dev", AZURE_SUBSCRIPTION_ID="s")
    source = "import os\nfrom idempotent_consumers.app import IdempotentApp\napp = IdempotentApp()\n"
    Path("function_app.py").write_text(source + "app.queue('%Deposits%')\nos.environ['Deposits'], os.environ['Own']\n")
    Path("local.settings.json").write_text(json.dumps({"Values": {"Deposits": "local", "Own": "local"}}))
    subprocess.run([sys.executable, "-m", "shared.cli", "topology"], env={"PYTHONPATH": str(ROOT)}, check=True)
    for value, text in {"": "Set DEPOSITS with `azd env set`", "no spaces": "queues.%Deposits%", "in": ""}.items():
        set_variables(DEPOSITS=value)
        result = run_hook("preprovision", PYTHONPATH=str(ROOT), PIP_NO_INDEX="1")
        assert (text in result.stderr, bool(result.returncode)) == (True, bool(text)), result.stderr


def write_wheel(version, platform, files=()):
    with zipfile.ZipFile(f"demo-{version}-py3-none-{platform}.whl", "w") as archive:
        archive.writestr("demo.py", f"version = {version}")
        for name in files:
            archive.writestr(name, "")
        archive.writestr(f"demo-{version}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: demo\nVersion: {version}")
        archive.writestr(f"demo-{version}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
        archive.writestr(f"demo-{version}.dist-info/RECORD", "")


def test_the_hooks_own_command_line_follows_the_requirements_to_another_build_of_one_version(project):
    """The hooks install it if their Python lacks it, as after an installation as a tool."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "empty"], check=True)
    Path("requirements-dev.txt").touch()
    information = "idempotent_consumers-1.dist-info"
    for build in ("first", "second"):
        wheel = Path(build, "idempotent_consumers-1-py3-none-any.whl")
        wheel.parent.mkdir()
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr("idempotent_consumers/cli/topology.py", "")
            archive.writestr("idempotent_consumers/cli/main.py", f"def main(): print('the {build} build')")
            archive.writestr(f"{information}/METADATA", "Metadata-Version: 2.1\nName: idempotent-consumers\nVersion: 1")
            archive.writestr(f"{information}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
            archive.writestr(f"{information}/RECORD", "")
        Path("requirements.txt").write_text(f"--no-index\n./{wheel}\n")
        result = run_hook("predeploy", PYTHON=str(project / "empty/bin/python"))
        assert f"the {build} build" in result.stdout, result.stderr


def test_package_hook_installs_constrained_wheels_for_the_hosting_plan_and_writes_hash_based_pyc_files(project):
    for version, platform in {1: "manylinux_2_28_x86_64", 2: "manylinux_2_34_x86_64", 3: "any"}.items():
        write_wheel(version, platform)
    Path("requirements.txt").write_text("--no-index\n--find-links .\ndemo\n")
    Path("constraints.txt").write_text("demo<3\n")
    Path("function_app.py").write_text("import demo\n")
    Path(".funcignore").write_text("/tests/*\n")
    Path("tests").mkdir()
    Path("tests/__init__.py").write_text("is not deployed, and does not compile")
    result = run_hook("prepackage")
    assert result.returncode == 0, result.stderr
    assert Path(".python_packages/lib/site-packages/demo.py").read_text() == "version = 1"
    flags = {path.name.partition(".")[0]: path.read_bytes()[4] for path in project.rglob("*.pyc")}
    assert (flags["demo"], flags["function_app"]) == (0b01, 0b11), "PEP 552: unchecked and checked hash"


def test_package_hook_removes_only_the_librarys_local_services_manual_and_templates(project):
    names = ("local", "docs", "infra")
    removed = [f"idempotent_consumers/{name}/a.py" for name in names]
    kept = [f"{parent}{name}/a.py" for parent in ("", "other/", "idempotent_consumers/app/") for name in names]
    kept += ["idempotent_consumers/__init__.py", "idempotent_consumers/host.json"]
    own = [Path(parent, name, "a.py") for parent in ("", "idempotent_consumers") for name in names]
    for file in own:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    write_wheel(1, "any", removed + kept)
    Path("requirements.txt").write_text("--no-index\n--find-links .\ndemo\n")
    result = run_hook("prepackage")
    assert result.returncode == 0, result.stderr
    libraries = Path(".python_packages/lib/site-packages")
    assert [name for name in removed + kept if (libraries / name).exists()] == kept
    assert [file for file in own if not file.exists()] == []
