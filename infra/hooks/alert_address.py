"""Reads the azd variable ALERT_EMAIL. Without an address, a rejected message would wait unnoticed."""

import os
import sys

import azd

_NOBODY = "none"


def chosen() -> str:
    """Return the address that receives alerts, or an empty string."""
    value = azd.value("ALERT_EMAIL")
    return "" if value.lower() == _NOBODY else value


def check(*, is_trial: bool) -> None:
    """Exit with an error unless the variable has an address, or `none`. A trial may leave it unset."""
    value = azd.value("ALERT_EMAIL")
    if "@" in value or value.lower() == _NOBODY or (is_trial and not value):
        return

    command = 'azd env set ALERT_EMAIL "<address>"'
    if os.environ.get("GITHUB_ACTIONS"):
        command = 'gh variable set ALERT_EMAIL --body "<address>"'
    sys.exit(
        "ALERT_EMAIL has no mail address, so alerts about rejected and unsent messages would reach nobody.\n"
        f"Set an address, or `{_NOBODY}` if you route the alerts in another way, and try again: {command}"
    )
