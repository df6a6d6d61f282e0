"""Before provisioning: check topology.json against the app, and set the azd variables that are computed."""

import base64
import json
import subprocess
import sys
import venv
from datetime import UTC, date, datetime
from http import HTTPStatus
from pathlib import Path
from urllib.error import HTTPError

import azd

_BUDGET = "Microsoft.Consumption/budgets/monthly?api-version=2023-11-01"
_TOOLS = Path(".idempotent-consumers/provision")
_PROBE = "import idempotent_consumers.cli.topology"


def python_with_cli() -> str:
    """Return this Python if it has the command line. Otherwise, as in a pipeline, install it in a new environment."""
    if subprocess.run([sys.executable, "-c", _PROBE], capture_output=True).returncode == 0:
        return sys.executable
    print(f"Installing requirements-dev.txt into {_TOOLS} to check topology.json.", flush=True)
    builder = venv.EnvBuilder(with_pip=True, symlinks=sys.platform != "win32")
    builder.create(_TOOLS)
    python: str = builder.ensure_directories(_TOOLS).env_exe
    install = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    install += ["--requirement=requirements.txt", "--requirement=requirements-dev.txt"]
    if Path("constraints.txt").exists():
        install += ["--constraint=constraints.txt"]
    if subprocess.run(install).returncode or subprocess.run([python, "-c", _PROBE]).returncode:
        sys.exit("Cannot check topology.json: requirements-dev.txt must install idempotent-consumers[cli].")
    return python


def check_topology() -> None:
    """Stop if the app declares anything that would not be provisioned.

    A fork of version 0.1 keeps its entities in shared/topology.json. They are copied to topology.json first.
    """
    script = "import sys; from idempotent_consumers.cli.main import main; sys.exit(main())"
    check = [] if Path("shared/topology.json").exists() else ["--check"]
    if code := subprocess.run([python_with_cli(), "-c", script, "topology", *check]).returncode:
        sys.exit(code)


def app_variables() -> str:
    """Return the app settings that azd variables provide. They are base64-encoded, because azd does not escape JSON."""
    settings = azd.deployment().get("appSettings", {})
    values = {name: azd.value(setting["variable"]) for name, setting in settings.items() if "variable" in setting}
    if unset := [settings[name]["variable"] for name in values if not values[name] and "default" not in settings[name]]:
        sys.exit(
            f"Set {', '.join(unset)} with `azd env set`. To make a setting optional, give it a `default`"
            " under appSettings in topology.json, and list the functions that need a real value in `requiredBy`."
        )
    return base64.b64encode(json.dumps({name: value for name, value in values.items() if value}).encode()).decode()


def budget_start(today: date) -> str:
    """Return the start of the existing budget, which cannot be changed, or this month for a new one.

    It is looked up each time because a pipeline starts with an empty azd environment.
    """
    this_month = today.replace(day=1).isoformat()
    if azd.value("AZURE_SUBSCRIPTION_ID"):
        try:
            budget = azd.resource(f"rg-{azd.value('AZURE_ENV_NAME')}", _BUDGET)
            return str(budget["timePeriod"]["startDate"]).partition("T")[0]
        except OSError as error:
            if isinstance(error, HTTPError) and error.code == HTTPStatus.NOT_FOUND:
                return this_month
            print(f"Could not read the budget's start date ({error}). Using BUDGET_START, or else this month.")
    return azd.value("BUDGET_START") or this_month


def set_variables(today: date) -> None:
    """Store the computed parameters in the azd environment."""
    azd.run("env", "set", "APP_VARIABLES", app_variables())
    if azd.value("MONTHLY_BUDGET") not in ("", "0"):
        if not azd.value("ALERT_EMAIL"):
            print("MONTHLY_BUDGET has no effect without ALERT_EMAIL.")
        azd.run("env", "set", "BUDGET_START", budget_start(today))


if __name__ == "__main__":
    try:
        check_topology()
        set_variables(datetime.now(UTC).date())
    except OSError as failure:
        sys.exit(str(failure))
