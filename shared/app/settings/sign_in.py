"""Describes the identity with which a connection signs in, for the error of a request that was denied.

It names settings and never shows their values.
"""

import os

from .connections import ConnectionSettings, StorageSettings

_WORKLOAD = "the pod's workload identity"
_OR_DEVELOPER = ", or the signed-in developer outside Azure"


def sign_in_advice(settings: ConnectionSettings, name: str) -> str:
    """Say which identity the connection `name` uses, and how to choose another. It is empty for a connection string."""
    if settings.connection_string:
        return ""
    identity = _chosen_identity(settings, name) or _default_identity(settings, name)
    advice = (
        f"The library signs in as {identity}. "
        f"To choose another identity, set {name}__credential=managedidentity and {name}__clientId."
    )
    if "AZURE_CLIENT_ID" in identity and not settings.client_id:
        advice += " For the system-assigned identity, remove AZURE_CLIENT_ID."
    return advice


def _chosen_identity(settings: ConnectionSettings, name: str) -> str | None:
    """Return None if the settings leave the choice to `DefaultAzureCredential`. This follows `storage_credential`."""
    if settings.client_id and settings.credential == "managedidentity":
        return f"the managed identity in {name}__clientId"
    if not isinstance(settings, StorageSettings):
        return None
    if settings.credential == "workloadidentity":
        return _WORKLOAD
    if settings.managed_identity_resource_id and not settings.client_id:
        return f"the managed identity in {name}__managedIdentityResourceId"
    if settings.client_id and settings.tenant_id and settings.client_secret:
        return f"the service principal in {name}__clientId"
    return None


def _default_identity(settings: ConnectionSettings, name: str) -> str:
    """Follow the order of `DefaultAzureCredential`, which reads the variables of the process."""
    variables = {variable for variable, value in os.environ.items() if value}
    has_password = variables & {"AZURE_CLIENT_SECRET", "AZURE_CLIENT_CERTIFICATE_PATH"}
    if os.environ.get("AZURE_TOKEN_CREDENTIALS", "").strip().lower() not in ("", "prod"):
        return "the credential that AZURE_TOKEN_CREDENTIALS selects"
    if has_password and variables >= {"AZURE_TENANT_ID", "AZURE_CLIENT_ID"}:
        return "the service principal in AZURE_CLIENT_ID"
    if variables >= {"AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"}:
        return _WORKLOAD
    if settings.client_id:
        return f"the managed identity in {name}__clientId{_OR_DEVELOPER}"
    if "AZURE_CLIENT_ID" in variables:
        return f"the managed identity in AZURE_CLIENT_ID{_OR_DEVELOPER}"
    return f"the system-assigned identity{_OR_DEVELOPER}"
