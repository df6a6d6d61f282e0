"""Helpers for the deployment scripts: access to the azd environment, Resource Manager and topology.json."""

import json
import os
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

RESOURCE_MANAGER = "https://management.azure.com"
_TIMEOUT = 60
"""The timeout in seconds for azd commands and HTTP requests. It is long because azd may have to refresh a token."""


def run(*arguments: str) -> str:
    """Return the output of an azd command. Raises `OSError` if it fails."""
    try:
        result = subprocess.run(["azd", *arguments], capture_output=True, encoding="utf-8", timeout=_TIMEOUT)
    except subprocess.TimeoutExpired:
        raise OSError(f"`azd {' '.join(arguments[:3])}` did not finish within {_TIMEOUT} s.") from None
    if result.returncode:
        raise OSError(f"`azd {' '.join(arguments[:3])}` failed: {(result.stderr or result.stdout).strip()}")
    return result.stdout.strip()


def value(name: str) -> str:
    """Return a variable of the selected azd environment, or an empty string if it is not set.

    In a hook, azd has already exported its variables, so the process environment is checked first.
    """
    if name in os.environ:
        return os.environ[name]
    try:
        return run("env", "get-value", name)
    except OSError:
        return ""


def resource(group: str, path: str) -> Any:
    """Read a resource's properties from Azure Resource Manager. Raises `OSError`, or its subclass `HTTPError`."""
    token = json.loads(run("auth", "token", "--output", "json"))["token"]
    url = f"{RESOURCE_MANAGER}/subscriptions/{value('AZURE_SUBSCRIPTION_ID')}/resourceGroups/{group}/providers/{path}"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})  # noqa: S310 - always HTTPS
    with urllib.request.urlopen(request, timeout=_TIMEOUT) as response:  # noqa: S310
        return json.load(response)["properties"]


def deployment() -> Any:
    """Return the `deployment` section of topology.json in the current folder."""
    return json.loads(Path("topology.json").read_bytes()).get("deployment", {})
