"""The azd predown hook. It checks that `azd down` would delete neither another project nor another environment.

azd deletes the resource groups of one deployment in the subscription's history. If the selected environment has none,
it takes the newest whose name contains the environment's, such as `pr-12-1798642444` for `pr-1`.
"""

import json
import re
import shlex
import sys
from typing import Any

import azd
import deployed
import owner

_STOP = 3
"""The only exit code for which predown.sh and predown.ps1 stop `azd down`."""
_ENVIRONMENT_TAG = "azd-env-name"
_FIRST_AZD_WITH_PROJECTS = [1, 31, 2]
"""From this version on, azd ignores a deployment that is tagged with another project's name."""


class OtherEnvironment(Exception):
    """azd would delete the resources of another environment's deployment."""


def check_deployment() -> None:
    """Raise `OtherEnvironment` if azd would take another environment's deployment, and `OSError` if that is unknown."""
    environment = azd.value("AZURE_ENV_NAME")
    deployment = _chosen_by_azd(environment)
    if deployment and _environment_of(deployment) != environment:
        raise OtherEnvironment(
            f"azd finds no finished deployment of {environment}, "
            f"and would delete the resources of the deployment {deployment['name']}.\n"
            f"If {environment} has resources, delete the resource group rg-{environment} in the portal.\n"
            f"To remove the environment from this machine: azd env remove {shlex.quote(environment)}"
        )


def _chosen_by_azd(environment: str) -> Any:
    """Return the deployment that the installed azd takes for the environment, or None."""
    history = deployed.history()
    project = owner.project_name() if _azd_version() >= _FIRST_AZD_WITH_PROJECTS else ""

    exact = []
    similar = []
    for deployment in history:
        tags = deployment.get("tags") or {}
        its_project = owner.tagged_project(tags) if project else ""
        is_finished = deployment["properties"]["provisioningState"] in ("Succeeded", "Failed")
        if not is_finished or its_project not in ("", project):
            continue

        if its_project and tags.get(_ENVIRONMENT_TAG) == environment:
            return deployment
        if environment in (tags.get(_ENVIRONMENT_TAG), deployment["name"]):
            exact.append(deployment)
        elif environment in deployment["name"]:
            similar.append(deployment)

    return next(iter(exact or similar), None)


def _environment_of(deployment: Any) -> str:
    """Return the environment that a deployment has provisioned. One that was made with `az` has no tags."""
    tags = deployment.get("tags") or {}
    parameters = deployment["properties"].get("parameters") or {}
    return str(tags.get(_ENVIRONMENT_TAG) or parameters.get("environmentName", {}).get("value") or deployment["name"])


def _azd_version() -> list[int]:
    version = json.loads(azd.run("version", "--output", "json"))["azd"]["version"]
    return [int(number) for number in re.findall(r"\d+", version)[:3]]


def main() -> None:
    if not azd.value("AZURE_SUBSCRIPTION_ID"):
        sys.exit("The azd environment has no subscription.")

    failure = None
    # The owner's check advises provisioning, which is wrong for an environment that has no deployment to delete.
    for check in (check_deployment, owner.check):
        try:
            check()
        except (owner.OtherProject, OtherEnvironment) as refusal:
            print(refusal, file=sys.stderr)
            sys.exit(_STOP)
        except (OSError, ValueError) as error:  # The other check may still find a reason to stop.
            failure = error
    if failure:
        sys.exit(f"Cannot compare the project with Azure: {failure}.")


if __name__ == "__main__":
    main()
