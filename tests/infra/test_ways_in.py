"""Tests that azure.yaml, the GitHub workflows and the dev container agree with the templates and scripts."""

import ast
import json
import os
import re
import shutil
import subprocess

import pytest
import yaml

from tests.distribution.terminal import Terminal

from .tree import INFRA, ROOT, files, text

FILES = files()
WORKFLOWS = {path.stem: path for path in sorted((ROOT / ".github" / "workflows").glob("*.yml"))}
WORKFLOWS["starter"] = ROOT / "shared/operations/project/starter/azure-dev.yml.template"


def test_the_function_app_is_tagged_with_its_azd_service_name():
    project = yaml.safe_load((ROOT / "azure.yaml").read_text())
    ((service, config),) = project["services"].items()
    assert (config["project"], config["language"], config["host"]) == (".", "python", "function")
    assert (ROOT / config["project"] / "host.json").is_file()
    tags = text(FILES["function-app"].the("Microsoft.Web/sites").body["tags"])
    assert tags == f"union(tags, {{ 'azd-service-name': '{service}' }})"
    assert f"SERVICE_{service.upper()}_NAME" in FILES["main"].outputs


def test_azd_supplies_location_environment_name_and_principal():
    assert "type: 'location'" in FILES["main"].decorators["location"]
    assert FILES["main"].variables["tags"].keys() == {"azd-env-name", "azd-project-name"}
    assert FILES["main"].scope == "subscription"
    given = json.loads((INFRA / "main.parameters.json").read_text())["parameters"]
    values = {name: one["value"] for name, one in given.items()}
    assert values["environmentName"] == "${AZURE_ENV_NAME}"
    assert values["location"] == "${AZURE_LOCATION}"
    assert values["principalId"] == "${AZURE_PRINCIPAL_ID}"
    assert values["principalType"] == "${AZURE_PRINCIPAL_TYPE}"
    assert "@allowed" in FILES["main"].decorators["location"]


@pytest.mark.parametrize("name", WORKFLOWS)
def test_workflows_use_no_secrets_and_have_read_only_repository_access(name):
    source = WORKFLOWS[name].read_text()
    assert "secrets." not in source
    assert yaml.safe_load(source)["permissions"]["contents"] == "read"


def steps(name):
    return [step for job in yaml.safe_load(WORKFLOWS[name].read_text())["jobs"].values() for step in job["steps"]]


def test_the_deploy_workflow_uses_oidc_and_passes_every_azd_variable():
    workflow = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())
    job = workflow["jobs"]["deploy"]
    assert job["permissions"]["id-token"] == "write"
    assert job["environment"] == "${{ inputs.stage || 'dev' }}"
    given = (INFRA / "main.parameters.json").read_text()
    automatic = {
        "AZURE_PRINCIPAL_ID",
        "AZURE_PRINCIPAL_TYPE",
        "AZURE_OWNING_PROJECT",
        "APP_VARIABLES",
        "VAULT_REFERENCES",
    }
    chosen = set(re.findall(r"\$\{(\w+)", given)) - automatic
    assert chosen <= set(job["env"])
    assert "||" not in str(job["env"]), "a fallback would count as a choice, and reset the provisioned value"
    commands = " ".join(step.get("run", "") for step in job["steps"])
    assert "--federated-credential-provider github" in commands
    assert set(re.findall(r"azd env get-value (\w+)", commands)) <= set(FILES["main"].outputs)


@pytest.mark.parametrize("name", ["azure-dev", "starter"])
@pytest.mark.parametrize("stage", [{}, {"STAGE_ENV_NAME": "shop-prod"}])
def test_a_stage_deploys_to_its_own_environment_or_stops(name, stage):
    job = yaml.safe_load(WORKFLOWS[name].read_text())["jobs"]["deploy"]
    variables = {"AZURE_ENV_NAME": "shop-dev"} | stage  # `azd pipeline config` sets the first for the repository.
    environment = {
        key: variables.get(re.fullmatch(r"\$\{\{ vars\.(\w+) }}", expression)[1], "")
        for key, expression in job["env"].items()
    }
    first = next(step for step in job["steps"] if "run" in step)
    assert first.keys() == {"name", "run"}, "no condition or option may let the job pass over this step"

    command = [shutil.which("bash"), "-e", "-c", first["run"]]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)  # noqa: S603
    if stage:
        assert (ended.returncode, ended.stdout, environment["AZURE_ENV_NAME"]) == (0, "", "shop-prod")
    else:
        assert ended.returncode == 1
        assert re.match("::error::.*gh variable set STAGE_ENV_NAME --env", ended.stdout)


@pytest.mark.parametrize("name", WORKFLOWS)
def test_workflows_pass_actionlint(name):
    actionlint = shutil.which("actionlint")
    if not actionlint:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("Put `actionlint` on the PATH.")
    source = WORKFLOWS[name].read_text()
    ended = subprocess.run([actionlint, "-"], input=source, capture_output=True, text=True, timeout=120)  # noqa: S603
    assert ended.returncode == 0, ended.stdout + ended.stderr


def test_a_new_project_deploys_like_the_sample_on_demand_and_after_its_tests():
    sample = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())["jobs"]["deploy"]
    starter = yaml.safe_load(WORKFLOWS["starter"].read_text())
    test, deploy = starter["jobs"]["test"], starter["jobs"]["deploy"]
    on_demand = "github.event_name == 'workflow_dispatch'"
    assert (deploy["if"], deploy["needs"], deploy["environment"]) == (on_demand, "test", "${{ inputs.stage }}")
    assert "id-token" not in starter["permissions"], "the tests of a pull request must not be able to sign in"
    assert deploy["permissions"] == {"contents": "read", "id-token": "write"}
    assert deploy["env"] == {name: value for name, value in sample["env"].items() if name != "PAYMENTS_URL"}

    expected = [step for step in sample["steps"] if "--preview" not in step.get("run", "")]
    for step in expected:
        condition = step.pop("if", "").removeprefix(on_demand).removeprefix(" && ")
        if condition:
            step["if"] = condition
    assert deploy["steps"] == expected
    assert test["steps"][:2] == expected[:2]
    assert [step["run"] for step in test["steps"][-2:]] == ["python -m pytest", "idempotent-consumers topology --check"]


def test_the_clone_tests_each_change_before_it_can_sign_in():
    clone, starter = (yaml.safe_load(WORKFLOWS[name].read_text()) for name in ("azure-dev", "starter"))
    assert clone[True] == starter[True]  # YAML reads the key `on` as a boolean.
    assert "id-token" not in clone["permissions"]
    assert clone["jobs"]["deploy"]["needs"] == "test"

    always = [step["run"] for step in clone["jobs"]["test"]["steps"] if step.keys() == {"run"}]
    assert always == ["make check", ".venv/bin/idempotent-consumers topology --check"]


@pytest.mark.parametrize(
    ("changed", "output"), [("infra/main.bicep", "preview=true"), ("topology.json", "preview=true"), ("a.py", "")]
)
def test_only_a_change_of_the_infrastructure_is_previewed(tmp_path, changed, output):
    (step,) = [step for step in steps("azure-dev") if step.get("id") == "changes"]
    commit = "git -c user.name=Test -c user.email=test@example.invalid commit --quiet --allow-empty --message Change"
    terminal = Terminal(tmp_path, {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", "GITHUB_OUTPUT": "output"})
    terminal.run(f"git init && {commit} && mkdir infra && touch output {changed} && git add . && {commit}")

    terminal.run(step["run"])
    assert (tmp_path / "output").read_text().strip() == output


def test_a_pull_request_only_previews_and_deployment_needs_a_manual_run():
    for step in steps("azure-dev"):
        command = step.get("run", "")
        if "--preview" in command:
            assert step["if"] == "github.event_name == 'pull_request'"
        elif "provision" in command or "deploy" in command or "smoke" in command or "get-value" in command:
            assert step["if"].startswith("github.event_name == 'workflow_dispatch'")


def test_the_job_is_skipped_for_a_pull_request_that_cannot_sign_in():
    """A pull request cannot sign in to Azure if it comes from a fork, or if the pipeline is not configured yet."""
    job = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())["jobs"]["deploy"]
    for wanted in ("inputs.stage || (", "vars.AZURE_CLIENT_ID && ", "head.repo.full_name == github.repository"):
        assert wanted in job["if"]


def test_a_preview_does_not_cancel_a_queued_deployment():
    """Previews and deployments need separate concurrency groups: GitHub keeps only a group's newest pending run."""
    group = yaml.safe_load(WORKFLOWS["azure-dev"].read_text())["jobs"]["deploy"]["concurrency"]
    assert group == "deploy-${{ inputs.stage || github.ref }}"


def test_the_smoke_test_is_skipped_with_private_networking():
    """The GitHub runner cannot reach the private network."""
    (smoke,) = [step for step in steps("azure-dev") if "smoke.py" in step.get("run", "")]
    assert smoke["if"].endswith("&& env.PRIVATE_NETWORKING != 'true'")


@pytest.mark.parametrize("name", WORKFLOWS)
def test_actions_are_pinned_by_commit(name):
    """Actions are pinned by commit hash because a tag can be moved. A `# v1.2` comment gives the version.

    Both readers and Dependabot use that comment.
    """
    used = re.findall(r"uses: (.*)", WORKFLOWS[name].read_text())
    assert used
    assert [one for one in used if not re.fullmatch(r"[\w-]+/[\w-]+@[0-9a-f]{40} # v[\d.]+", one)] == []


def test_shell_hooks_are_executable():
    """A project may have kept an earlier azure.yaml, which makes azd execute the scripts directly."""
    scripts = sorted((INFRA / "hooks").glob("*.sh"))
    assert scripts
    assert [script.name for script in scripts if not os.access(script, os.X_OK)] == []


def test_the_smoke_test_reads_only_template_outputs():
    tree = ast.parse((INFRA / "smoke.py").read_text())
    texts = {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant) and isinstance(node.value, str)}
    known = {name for name in texts if re.fullmatch(r"[A-Z][A-Za-z]+__\w+|AZURE_\w+", name)}
    assert known - {"AZURE_SUBSCRIPTION_ID"} <= set(FILES["main"].outputs)


def test_the_test_workflow_runs_the_ci_script_and_fails_on_bicep_warnings():
    workflow = yaml.safe_load(WORKFLOWS["test"].read_text())
    commands = [step.get("run", "") for job in workflow["jobs"].values() for step in job["steps"]]
    assert "bash .ci/run ${{ matrix.arguments }}" in commands
    (build,) = [command for command in commands if "az bicep build --file infra/main.bicep" in command]
    pattern = re.search(r"! grep -qE '(.+)' warnings.txt", build)[1]
    for code in ("Warning BCP318", "Warning no-unused-params", "Error BCP057"):  # as the Bicep CLI prints them
        assert re.search(pattern, f"infra/main.bicep(12,3) : {code}: because")


def test_linter_rules_warn_except_two_that_the_templates_cannot_satisfy():
    source = re.sub(r"^//.*", "", (INFRA / "bicepconfig.json").read_text(), flags=re.MULTILINE)
    rules = json.loads(source)["analyzers"]["core"]["rules"]
    assert rules.pop("use-resource-id-functions") == {"level": "off"}
    assert {rule["level"] for rule in rules.values()} == {"warning"}
    # The what-if-short-circuiting rule must stay off, because it rejects resource names that come from another module's
    # outputs, such as this one.
    (access,) = [module for module in FILES["main"].modules if module.symbol == "appAccess"]
    assert ".outputs." in text(access.body["params"]["cosmosName"])
    assert "what-if-short-circuiting" not in rules


def test_the_dev_container_has_the_ci_tool_versions_and_editor_tasks_are_make_targets():
    container = json.loads((ROOT / ".devcontainer" / "devcontainer.json").read_text())
    assert f"python:{(ROOT / '.python-version').read_text().strip()}-" in container["image"]
    tools = {name.rpartition("/")[2].partition(":")[0]: config for name, config in container["features"].items()}
    assert tools.keys() >= {"node", "azd", "azure-functions-core-tools"}
    (node,) = {
        str(step["with"]["node-version"]) for step in steps("core-tools") if "setup-node" in step.get("uses", "")
    }
    assert tools["node"]["version"] == node
    assert int(node) >= 22, "current Core Tools needs it"
    targets = set(re.findall(r"^(\w+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    tasks = json.loads((ROOT / ".vscode" / "tasks.json").read_text())["tasks"]
    assert {task["command"].removeprefix("make ") for task in tasks} <= targets
