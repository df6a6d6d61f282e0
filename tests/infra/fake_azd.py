"""Does what azd 1.32 does with a project's real hooks and templates, against the fake Resource Manager."""

import json
import re
import shlex
from contextlib import contextmanager

import yaml
from packaging.specifiers import SpecifierSet
from packaging.version import Version

from .arm import Deployment
from .compiler import compile_project
from .hook_runner import hooks_of, start_hook
from .resource_manager import HISTORY, ScopeLocked

AZD = """#!/bin/sh
case "$1 $2" in
  "env get-value") cat "variables/$3" && echo ;;
  "env set")
    # azd takes the first kind of value for an option, and the others corrupt its .env file.
    case "$4" in -* | *'"' | *'\\') echo "azd cannot store the value of $3" >&2 && exit 1 ;; esac
    printf %s "$4" > "variables/$3" ;;
  "auth token") echo '{"token": "fake"}' ;;
  "version --output") printf '{"azd": {"version": "%s", "commit": "0"}}\\n' "${FAKE_AZD_VERSION:-1.32.0-beta.1}" ;;
  *) exit 2 ;;
esac
"""
"""The program that the hooks call. It stores each variable as a file in `variables/`."""
SKIPPED = "There are no changes to provision for your application.\n"
NOTHING_FOUND = "No Azure resources were found.\n"
_ANSWERS = {"AZURE_SUBSCRIPTION_ID": "s", "AZURE_LOCATION": "westeurope"}
_OPTIONS = {"--subscription": "AZURE_SUBSCRIPTION_ID", "--location": "AZURE_LOCATION"}
_SWITCHES = dict.fromkeys(["1", "t", "T", "true", "True", "TRUE"], True)
_SWITCHES |= dict.fromkeys(["0", "f", "F", "false", "False", "FALSE"], False)


class AzdFailed(Exception):
    """The message is what stays on the screen. For a hook, it begins with the hook's event."""


def substituted(text: str, environment: dict[str, str]) -> str:
    """Substitute `${NAME}` and `${NAME=default}` from the environment, like drone/envsubst, which azd uses."""
    return re.sub(r"\$\{(\w+)(?:=([^}]*))?\}", lambda m: environment.get(m[1]) or m[2] or "", text)


def converted(text, kind):
    """Return a parameter's value. azd silently leaves out an empty text, and one that it cannot convert."""
    if kind == "bool":
        return _SWITCHES.get(text)
    if kind == "int":
        return int(text) if re.fullmatch(r"[+-]?[0-9]+", text) else None
    return text or None


def chosen_deployment(history, environment, project):
    """Return the deployment that `azd down` takes, or None. Before 1.31.2, `project` is None."""
    found = _matching_deployments(history, environment, project)
    return found[-1] if found else None


def _matching_deployments(history, environment, project):
    """Return the environment's newest deployment, or else all whose names contain its name, the newest last."""
    tagged_for_the_project = []
    exact = []
    partial = []
    for deployment in sorted(history, key=lambda deployment: deployment["properties"]["timestamp"]):
        tags = deployment.get("tags", {})
        has_project = project and "azd-project-name" in tags
        if deployment["properties"]["provisioningState"] not in ("Succeeded", "Failed"):
            continue
        if has_project and tags["azd-project-name"] != project:
            continue

        if tags.get("azd-env-name") == environment:
            (tagged_for_the_project if has_project else exact).append(deployment)
        elif deployment["name"] == environment and not has_project:
            exact.append(deployment)
        elif environment in deployment["name"]:
            partial.append(deployment)

    return (tagged_for_the_project or exact)[-1:] or partial


def install_azd(programs, variables):
    """Put `azd` into the folder `programs`. It keeps the selected environment in the folder `variables`."""
    for folder in (programs, variables):
        folder.mkdir(parents=True, exist_ok=True)
    (programs / "azd").write_text(AZD.replace("variables/", f"{variables}/"))
    (programs / "azd").chmod(0o755)


class Azd:
    """azd in one shell, which has a `folder` and an `environment`. `zip_project` is called after prepackage."""

    def __init__(self, shell, resource_manager, variables, zip_project=lambda: None):
        self.version = "1.32.0"
        self.evaluated = None
        """The templates as the last provisioning or preview evaluated them."""
        self._shell = shell
        self._resource_manager = resource_manager
        self._variables = variables
        self._zip_project = zip_project
        self._erases_output = False

    def run(self, line):
        """Run a command such as `azd up`, and return what stays on the screen. Raises `AzdFailed`."""
        words = shlex.split(line, comments=True)
        required = self._project()["requiredVersions"]["azd"]
        if self.version not in SpecifierSet(required):
            raise AzdFailed(f"this project requires a version of azd within the range '{required}'")
        if "--no-prompt" in words:
            words.remove("--no-prompt")
            self._create_environment_from_the_shell()

        match words[1:]:
            case ["auth", "login", *_]:
                pass
            case ["env", "new", name, *options]:
                self._new_environment(name, dict(zip(options[::2], options[1::2], strict=True)))
            case ["env", "remove", name] if name == self.values["AZURE_ENV_NAME"]:
                self._remove_environment()
            case ["env", "refresh"]:
                self._refresh()
            case ["hooks", "run", event]:
                return self.hook(event)
            case ["up"]:
                return self._up()
            case ["provision", "--preview"]:
                self._ask()
                self._evaluate(compile_project(self._shell.folder))
            case ["provision"] | ["provision", "--no-state"]:
                return self.provision(may_skip="--no-state" not in words)
            case ["deploy"]:
                return self._deploy()
            case ["down"] | ["down", "--purge"]:
                return self._down(purges="--purge" in words)
            case _:
                raise AssertionError(f"The fake azd lacks this command: {line}")
        return ""

    @property
    def values(self):
        return {file.name: file.read_text() for file in self._variables.iterdir()}

    @property
    def group(self):
        return f"rg-{self.values['AZURE_ENV_NAME']}"

    def set(self, **values):
        for name, value in values.items():
            (self._variables / name).write_text(value)

    def hook(self, event):
        hook = hooks_of(self._shell.folder / "azure.yaml").get(event)
        if not hook:
            return ""
        environment = self._shell.environment | self.values | {"FAKE_AZD_VERSION": self.version}
        with self.hooks_redirected():
            ended = start_hook(hook, self._shell.folder, environment)

        output = ended.stdout + ended.stderr
        is_interactive = hook.get("posix", hook).get("interactive")
        if is_interactive and (self._erases_output or event == "prepackage"):
            output = ""
        if ended.returncode:
            raise AzdFailed(f"{event}: {output}")
        return output

    @contextmanager
    def hooks_redirected(self):
        """Point the hooks to the fake Resource Manager. They have no setting for that, so their source is edited."""
        path = self._shell.folder / "infra/hooks/azd.py"
        source = path.read_text()
        edited, count = re.subn(r"(?m)^(RESOURCE_MANAGER = ).*", rf'\1"{self._resource_manager.url}"', source)
        assert count == 1
        path.write_text(edited)
        try:
            yield
        finally:
            path.write_text(source)

    def provision(self, template=None, may_skip=True):
        """`template` saves compiling the project's own."""
        output = self.hook("preprovision")
        self._ask()

        template = template or compile_project(self._shell.folder)
        parameters = self._evaluate(template)
        tags = {"azd-env-name": self.values["AZURE_ENV_NAME"]}
        if project := self._project_tag():
            tags["azd-project-name"] = project

        is_unchanged = self._resource_manager.inputs.get(self.group) == (template, parameters)
        if may_skip and is_unchanged and self._deployment():
            output += SKIPPED
        elif not self._resource_manager.deploy(template, parameters, self._deployment_name(tags), tags):
            raise AzdFailed("deployment failed")

        self.set(**self._resource_manager.outputs[self._deployment()["name"]])
        return output + self.hook("postprovision")

    def _project(self):
        return yaml.safe_load((self._shell.folder / "azure.yaml").read_bytes())

    def _project_tag(self):
        return self._project()["name"] if Version(self.version) >= Version("1.31.2") else None

    def _deployment(self):
        history = self._resource_manager.get(HISTORY, [])
        return chosen_deployment(history, self.values["AZURE_ENV_NAME"], self._project_tag())

    def _deployment_name(self, tags):
        """azd appends the time in seconds."""
        return f"{tags['azd-env-name']}-{1798640000 + len(self._resource_manager.outputs)}"

    def _remove_environment(self):
        for file in self._variables.iterdir():
            file.unlink()

    def _new_environment(self, name, options):
        self._remove_environment()
        self.set(AZURE_ENV_NAME=name, **{_OPTIONS[option]: value for option, value in options.items()})

        (self._shell.folder / ".azure").mkdir(exist_ok=True)
        (self._shell.folder / ".azure/config.json").write_text(json.dumps({"version": 1, "defaultEnvironment": name}))

    def _create_environment_from_the_shell(self):
        if not self.values:
            shell = self._shell.environment
            self._new_environment(shell["AZURE_ENV_NAME"], {option: shell[name] for option, name in _OPTIONS.items()})

    def _ask(self):
        self.set(**_ANSWERS | self.values)

    def _evaluate(self, template):
        """Evaluate the templates, and return the parameters that they got."""
        values = self._shell.environment | self.values
        given = json.loads((self._shell.folder / "infra/main.parameters.json").read_text())["parameters"]
        parameters = {}
        for name, declared in template["parameters"].items():
            text = substituted(given[name]["value"], values) if name in given else ""
            if (value := converted(text, declared["type"])) is not None:
                parameters[name] = value

        self.evaluated = Deployment(template, **parameters)
        return parameters

    def _up(self):
        self._ask()
        if workflow := self._project().get("workflows", {}).get("up"):
            steps = [step["azd"] for step in workflow["steps"]]
            assert steps == ["package --all", "provision", "deploy --all"], "The fake imitates only this workflow."

        # Without a workflow, azd packages beside the other steps, and its progress display erases their output.
        self._erases_output = not workflow
        try:
            return self._package() + self.provision() + self._deploy(is_packaged=True)
        finally:
            self._erases_output = False

    def _package(self):
        output = self.hook("prepackage")
        self._zip_project()
        return output

    def _deploy(self, is_packaged=False):
        output = self.hook("predeploy")
        if not is_packaged:
            output += self._package()
        self._resource_manager.changes.append(("upload", self.group))
        return output

    def _refresh(self):
        self._ask()
        history = self._resource_manager.get(HISTORY, [])
        found = _matching_deployments(history, self.values["AZURE_ENV_NAME"], self._project_tag())
        if len(found) > 1:  # azd asks which to take. As under --no-prompt, nobody answers here.
            raise AzdFailed("several deployments match")
        if found:
            self.set(**self._resource_manager.outputs[found[0]["name"]])

    def _down(self, purges):
        output = self.hook("predown")
        if "AZURE_SUBSCRIPTION_ID" not in self.values:
            raise AzdFailed(f"{output}no subscription is set")
        if "AZURE_LOCATION" not in self.values:  # It is an output, which an earlier `down` has removed.
            raise AzdFailed(f"{output}deployment not found")

        deployment = self._deployment()
        if not deployment:
            return output + NOTHING_FOUND

        if group := self._resource_manager.groups.get(deployment["name"]):
            try:
                if purges:
                    self._resource_manager.purge_workspace(group)
                self._resource_manager.delete(group)
            except ScopeLocked as scope:
                raise AzdFailed(f"{output}ScopeLocked: {scope}") from None

        for name in self._resource_manager.outputs[deployment["name"]]:
            (self._variables / name).unlink(missing_ok=True)

        tags = deployment.get("tags", {})
        if "azd-env-name" in tags:  # azd then deploys an empty template, so that it skips no later provisioning.
            self._resource_manager.record(self._deployment_name(tags), tags | {"azd-deploy-reason": "down"})
        return output
