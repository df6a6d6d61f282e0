"""Tests what the commands do with an app whose declarations have mistakes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from shared.cli.terminal.invocation import Invocation
from shared.cli.terminal.output import Output
from shared.operations.doctor import guarantees
from shared.operations.doctor.checks import run_check
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from tests.support.isolation import isolated

DECLARATIONS = """
accounts = target.container("accounts", partition_key="/account")

@target.on_queue("changes", container=accounts, partition="account", versions="revision")
async def change(message: dict, work): ...

@target.on_http("admin/refunds", container=accounts, partition="account")
async def refund(message: dict, work): ...

@target.once("mail", identity=str, fingerprint="content")
def mail(address): ...
"""
IMPORTS = "import azure.functions as func\nfrom shared.app import IdempotentApp, IdempotentBlueprint\n"
APP = f"{IMPORTS}app = target = IdempotentApp(database='bank'){DECLARATIONS}"
NOT_STRICT = APP.replace("'bank'", "'bank', strict=False")
ON_PLAIN_APP = (
    f"{IMPORTS}app = func.FunctionApp()\ntarget = IdempotentBlueprint(database='bank'){DECLARATIONS}"
    "app.register_functions(target)"
)
MISTAKES = ["one counter for the whole partition", "Pass in_doubt=", "The route 'admin/refunds'"]

WITH_SCHEDULE = f"""{IMPORTS}
app = IdempotentApp()

@app.timer_trigger("timer", "%Nightly%")
def nightly(timer): ...
"""
WRONG_SCHEDULE = {"Nightly": "0 0 6 * * 7"}
SCHEDULE_PROBLEM = "nightly: The schedule '%Nightly%' is invalid"


def named_in(texts):
    return [mistake for text in texts for mistake in MISTAKES if mistake in text]


def services_for(folder, source, settings):
    (folder / "function_app.py").write_text(source)
    with isolated(folder, {}):
        return Services.of(Invocation("ops", Output()).load_app(), Target("none", settings), folder)


async def failed_checks(services, folder):
    lines = [str(await run_check(services, check)) for check in guarantees.checks(services, folder)]
    return [line for line in lines if line.startswith("BAD")]


def plan_for_dev(folder, source, settings):
    (folder / "function_app.py").write_text(source)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])} | settings
    command = [sys.executable, "-m", "shared.cli.dev_plan", "ops", "--no-host"]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)  # noqa: S603


@pytest.mark.parametrize("options", [[], ["--check"]], ids=str)
@pytest.mark.parametrize("source", [APP, NOT_STRICT, ON_PLAIN_APP], ids=["app", "not strict", "blueprint"])
def test_topology_lists_every_mistake_and_writes_nothing(cli, source, options):
    Path("function_app.py").write_text(source)

    code, result = cli("topology", *options)

    assert code == 1
    assert named_in(result["problems"]) == MISTAKES
    assert not Path("topology.json").exists()


def test_topology_prints_each_choice_of_a_mistake_on_its_own_line(tmp_path):
    (tmp_path / "function_app.py").write_text(APP)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}

    command = [sys.executable, "-m", "shared.cli", "topology"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)  # noqa: S603

    assert '\n  in_doubt="repeat"' in done.stdout


@pytest.mark.parametrize("source", [APP, ON_PLAIN_APP], ids=["app", "blueprint"])
async def test_an_operator_gets_the_consumers_and_doctor_fails(tmp_path, source, caplog):
    services = services_for(tmp_path, source, {})

    assert list(services.consumers) == ["changes", "admin/refunds"]
    assert named_in(caplog.messages) == MISTAKES
    assert named_in(await failed_checks(services, tmp_path)) == MISTAKES


@pytest.mark.parametrize(("source", "code"), [(APP, 1), (NOT_STRICT, 0)], ids=["app", "not strict"])
def test_dev_lists_every_mistake_and_starts_only_what_the_worker_would(tmp_path, source, code):
    done = plan_for_dev(tmp_path, source, {})

    assert done.returncode == code
    assert named_in([done.stderr] if code else json.loads(done.stdout)["warnings"]) == MISTAKES


def test_a_problem_of_a_local_setting_is_a_warning(cli, tmp_path, monkeypatch):
    plan = json.loads(plan_for_dev(tmp_path, WITH_SCHEDULE, WRONG_SCHEDULE).stdout)
    assert SCHEDULE_PROBLEM in plan["warnings"][-1]

    monkeypatch.setenv("Nightly", WRONG_SCHEDULE["Nightly"])
    code, result = cli("topology")
    assert code == 0
    assert SCHEDULE_PROBLEM in result["warnings"][-1]


async def test_a_problem_of_a_deployed_setting_stops_the_deployment_and_fails_doctor(cli, tmp_path):
    services = services_for(tmp_path, WITH_SCHEDULE, WRONG_SCHEDULE)
    assert [SCHEDULE_PROBLEM in line for line in await failed_checks(services, tmp_path)] == [True]

    (tmp_path / "deployed.json").write_text(json.dumps({"Values": WRONG_SCHEDULE}))
    code, result = cli("topology", "--predeploy", "--settings", "deployed.json")
    assert code == 1
    assert [error for error in result["errors"] if SCHEDULE_PROBLEM in error]
