"""azd, Core Tools and the workflows: what they read fits what is there."""

import ast
import json
import os
import re

import pytest
import yaml

from .tree import INFRA, ROOT, files, text

FILES = files()
WORKFLOWS = {path.stem: path for path in sorted((ROOT / ".github" / "workflows").glob("*.yml"))}


def test_azd_finds_the_app_of_its_service():
    """The service's name is the value of the app's tag; the project's folder holds the app."""
    project = yaml.safe_load((ROOT / "azure.yaml").read_text())
    ((service, how),) = project["services"].items()
    assert (how["project"], how["language"], how["host"]) == (".", "python", "function")
    assert (ROOT / how["project"] / "host.json").is_file()
    tags = text(FILES["function-app"].the("Microsoft.Web/sites").body["tags"])
    assert tags == f"union(tags, {{ 'azd-service-name': '{service}' }})"
    assert f"SERVICE_{service.upper()}_NAME" in FILES["main"].outputs


def test_azd_asks_for_a_place_and_names_the_environment():
    """`azd up` needs nothing on its command line."""
    assert "type: 'location'" in FILES["main"].decorators["location"]
    assert FILES["main"].variables["tags"].keys() == {"azd-env-name"}
    assert FILES["main"].scope == "subscription"
    given = json.loads((INFRA / "main.parameters.json").read_text())["parameters"]
    values = {name: one["value"] for name, one in given.items()}
    assert values["environmentName"] == "${AZURE_ENV_NAME}"
    assert values["location"] == "${AZURE_LOCATION}"
    assert values["principalId"] == "${AZURE_PRINCIPAL_ID}"
    assert values["principalType"] == "${AZURE_PRINCIPAL_TYPE}"
    assert "@allowed" in FILES["main"].decorators["location"]


@pytest.mark.parametrize("name", WORKFLOWS)
def test_workflows_keep_no_secret(name):
    """Variables only; whoever signs in does so with a token of the workflow."""
    source = WORKFLOWS[name].read_text()
    assert "secrets." not in source
    assert yaml.safe_load(source)["permissions"]["contents"] == "read"


def steps(name):
    return [step for job in yaml.safe_load(WORKFLOWS[name].read_text())["jobs"].values() for step in job["steps"]]


def test_deployment_signs_in_without_a_secret_and_sets_every_parameter():
    """OpenID Connect; the choices that have defaults can be made as variables of the stage, and azd sets them up."""
    workflow = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())
    assert workflow["permissions"]["id-token"] == "write"
    (job,) = workflow["jobs"].values()
    assert job["environment"] == "${{ inputs.stage || 'dev' }}"
    given = (INFRA / "main.parameters.json").read_text()
    azds_own = {"AZURE_PRINCIPAL_ID", "AZURE_PRINCIPAL_TYPE", "APP_VARIABLES"}  # from signing in, and from the hook
    chosen = set(re.findall(r"\$\{(\w+)", given)) - azds_own
    assert chosen <= set(job["env"])
    project = yaml.safe_load((ROOT / "azure.yaml").read_text())
    assert set(project["pipeline"]["variables"]) == {name for name in chosen if not name.startswith("AZURE_")}
    commands = " ".join(step.get("run", "") for step in job["steps"])
    assert "--federated-credential-provider github" in commands
    assert set(re.findall(r"azd env get-value (\w+)", commands)) <= set(FILES["main"].outputs)


def test_a_pull_request_changes_nothing():
    """It sees what would change; provisioning, deploying and what comes after are for a person to start."""
    for step in steps("azure-dev"):
        command = step.get("run", "")
        if "--preview" in command:
            assert step["if"] == "github.event_name == 'pull_request'"
        elif "provision" in command or "deploy" in command or "smoke" in command or "get-value" in command:
            assert step["if"].startswith("github.event_name == 'workflow_dispatch'")


def test_a_pull_request_that_cannot_sign_in_is_not_failed():
    """From a fork, or before the pipeline was set up."""
    (job,) = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())["jobs"].values()
    for wanted in ("inputs.stage || (", "vars.AZURE_CLIENT_ID && ", "head.repo.full_name == github.repository"):
        assert wanted in job["if"]


def test_a_look_does_not_take_the_place_of_a_deployment():
    """Of those that wait in one group only the newest runs."""
    group = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())["concurrency"]
    assert group == "deploy-${{ inputs.stage || github.ref }}"


def test_the_smoke_test_is_left_out_where_it_cannot_get_in():
    """The runner is outside of a private network."""
    (smoke,) = [step for step in steps("azure-dev") if "smoke.py" in step.get("run", "")]
    assert smoke["if"].endswith("&& env.PRIVATE_NETWORKING != 'true'")


@pytest.mark.parametrize("name", WORKFLOWS)
def test_actions_are_pinned_by_commit(name):
    """A tag can be moved to other code; the version stands beside it, for people and for dependabot."""
    used = re.findall(r"uses: (.*)", WORKFLOWS[name].read_text())
    assert used
    assert [one for one in used if not re.fullmatch(r"[\w-]+/[\w-]+@[0-9a-f]{40} # v[\d.]+", one)] == []


def test_azd_can_run_the_hooks():
    """It starts a script by its path alone (`bash.go`)."""
    scripts = sorted((INFRA / "hooks").glob("*.sh"))
    assert scripts
    assert [script.name for script in scripts if not os.access(script, os.X_OK)] == []


def test_what_the_smoke_test_reads_is_put_out():
    """Names of outputs."""
    tree = ast.parse((INFRA / "smoke.py").read_text())
    texts = {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant) and isinstance(node.value, str)}
    known = {name for name in texts if re.fullmatch(r"[A-Z][A-Za-z]+__\w+|AZURE_\w+", name)}
    assert known - {"AZURE_SUBSCRIPTION_ID"} <= set(FILES["main"].outputs)


def test_the_test_workflow_runs_what_people_run():
    """And compiles the templates, since it has the compiler."""
    workflow = yaml.safe_load(WORKFLOWS["test"].read_text())
    commands = [step.get("run", "") for job in workflow["jobs"].values() for step in job["steps"]]
    assert "bash .ci/run" in commands
    (build,) = [command for command in commands if "az bicep build --file infra/main.bicep" in command]
    pattern = re.search(r"! grep -qE '(.+)' warnings.txt", build)[1]
    for code in ("Warning BCP318", "Warning no-unused-params", "Error BCP057"):  # `DiagnosticLogger` of Bicep's CLI
        assert re.search(pattern, f"infra/main.bicep(12,3) : {code}: because")


def test_rules_of_the_linter_are_errors_and_refuse_nothing_that_is_meant():
    """azd compiles with them: an error is a deployment that does not start."""
    source = re.sub(r"^//.*", "", (INFRA / "bicepconfig.json").read_text(), flags=re.MULTILINE)
    rules = json.loads(source)["analyzers"]["core"]["rules"]
    assert rules.pop("use-resource-id-functions") == {"level": "off"}
    assert {rule["level"] for rule in rules.values()} == {"error"}
    # Modules are given names of accounts that are outputs of others: what `WhatIfShortCircuitingRule` looks for.
    (access,) = [module for module in FILES["main"].modules if module.symbol == "appAccess"]
    assert ".outputs." in text(access.body["params"]["cosmosName"])
    assert "what-if-short-circuiting" not in rules


def test_a_developers_machine_has_what_the_project_wants():
    """The container's Python and Node are those of the workflows; every task is a target of the Makefile."""
    container = json.loads((ROOT / ".devcontainer" / "devcontainer.json").read_text())
    assert f"python:{(ROOT / '.python-version').read_text().strip()}-" in container["image"]
    tools = {name.rpartition("/")[2].partition(":")[0]: how for name, how in container["features"].items()}
    assert tools.keys() >= {"node", "azd", "azure-functions-core-tools"}
    (node,) = {str(step["with"]["node-version"]) for step in steps("test") if "setup-node" in step.get("uses", "")}
    assert tools["node"]["version"] == node
    targets = set(re.findall(r"^(\w+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    tasks = json.loads((ROOT / ".vscode" / "tasks.json").read_text())["tasks"]
    assert {task["command"].removeprefix("make ") for task in tasks} <= targets
