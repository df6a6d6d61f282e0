"""Before provisioning: check topology.json against the app, and set the azd variables that are computed."""

import base64
import json
import sys
from datetime import UTC, date, datetime
from http import HTTPStatus
from urllib.error import HTTPError

import azd

_BUDGET = "Microsoft.Consumption/budgets/monthly?api-version=2023-11-01"


def app_variables() -> str:
    """Return the app settings that azd variables provide. In base64, as azd pastes it into a JSON file."""
    settings = azd.deployment().get("appSettings", {})
    values = {name: azd.value(setting["variable"]) for name, setting in settings.items() if "variable" in setting}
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
        set_variables(datetime.now(UTC).date())
    except OSError as failure:
        sys.exit(str(failure))
