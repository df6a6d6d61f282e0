"""Handles the values that `azd env set-secret` stores, which have the form akvs://<subscription>/<vault>/<name>.

They become Key Vault references, so the secrets themselves never pass through a deployment.
"""

import re
import sys
from collections.abc import Iterable
from typing import Any

import azd

_PREFIX = "akvs://"
_SECRET = re.compile(r"akvs://([\w-]+)/([A-Za-z0-9-]+)/([A-Za-z0-9-]+)")


def setting_value(value: str) -> str:
    """Return the value of the app setting for the value of an azd variable."""
    if not value.startswith(_PREFIX):
        return value
    _, vault, name = _parts(value)
    return f"@Microsoft.KeyVault(VaultName={vault};SecretName={name})"


def secrets_in(values: Iterable[str]) -> list[dict[str, str]]:
    """Return the secrets that the app must be allowed to read, for the template's parameter vaultReferences."""
    secrets = []
    for subscription, vault, name in sorted({_parts(value.lower()) for value in values if value.startswith(_PREFIX)}):
        group = _vault(subscription, vault)["id"].split("/")[4]
        secrets.append({"subscription": subscription, "group": group, "vault": vault, "name": name})
    return secrets


def _parts(value: str) -> tuple[str, ...]:
    if not (found := _SECRET.fullmatch(value)):
        sys.exit(
            f"An azd variable is not of the form {_PREFIX}<subscription>/<vault>/<name>. Use `azd env set-secret`."
        )
    return found.groups()


def _vault(subscription: str, name: str) -> Any:
    vaults = azd.listing(f"/subscriptions/{subscription}/providers/Microsoft.KeyVault/vaults?api-version=2026-02-01")
    if not (vault := next((each for each in vaults if each["name"].lower() == name), None)):
        sys.exit(f"The key vault {name} was not found. Check your access to it, or run `azd env set-secret` again.")
    if not vault["properties"].get("enableRbacAuthorization"):
        sys.exit(
            f"The key vault {name} uses access policies, so a role cannot give the app access. Switch it to Azure RBAC,"
            f" or set the variable to @Microsoft.KeyVault(VaultName={name};SecretName=NAME) and add a policy yourself."
        )
    return vault
