"""The azd predeploy hook. It stops a deployment that differs from what was tested or provisioned."""

import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

import azd
import deployed
import drift
from preprovision import cli_command


def check_project(settings: Mapping[str, str] | None) -> None:
    """Check topology.json, the keys, the library's version and, if they are known, the app's settings in Azure."""
    with tempfile.TemporaryDirectory() as folder:  # Only this user can read the folder.
        command = cli_command("topology", "--predeploy")
        if settings is not None:
            path = Path(folder, "settings.json")
            path.write_text(json.dumps({"Values": settings}), encoding="utf-8")
            command += ["--settings", str(path)]
        if code := subprocess.run(command).returncode:
            sys.exit(code)


def check_provisioned(app: str) -> None:
    if not (record := deployed.last_provisioning(app).record):
        print("The deployment history does not say what was provisioned. Run `azd provision` to record it.")
    elif missing := drift.not_provisioned(record["topology"]):
        sys.exit(f"topology.json has changes that are not in Azure: {', '.join(missing)}. Run `azd provision` first.")


def main() -> None:
    try:
        if app := deployed.function_app():
            check_provisioned(app)
            check_project(deployed.app_settings(app))
        elif azd.value("AZURE_SUBSCRIPTION_ID"):
            sys.exit(
                f"The azd environment {azd.value('AZURE_ENV_NAME')} has no function app. Run `azd provision` first."
            )
        else:
            print("No azd environment with a subscription is selected, so nothing is compared with Azure.", flush=True)
            check_project(None)
    except OSError as error:
        sys.exit(f"Cannot compare the project with Azure: {error}. {deployed.ACCESS_ADVICE}")


if __name__ == "__main__":
    main()
