"""Finds the endpoints that a connection string for Azurite, the storage emulator, leaves out.

The SDKs would fill them in with the host names of Azure. `parts` are those of the string, with names in lower case.
"""

from collections.abc import Mapping
from urllib.parse import urlsplit

_ACCOUNT = "devstoreaccount1"
_DEFAULT_PORTS = {"Blob": 10000, "Queue": 10001, "Table": 10002}
_AZURE_PORTS = (None, 80, 443)


def missing_endpoints(parts: Mapping[str, str]) -> list[str]:
    """Return the services, such as `Table`, whose endpoint is missing. It is empty for an account in Azure."""
    account, named = parts.get("accountname", ""), _named_endpoints(parts)
    is_azurite = account == _ACCOUNT or any(_is_emulated(url, account) for url in named.values())
    defaults_to_azure = parts.get("endpointsuffix", "core.windows.net").startswith("core.")
    if not (is_azurite and defaults_to_azure):
        return []
    return [service for service in _DEFAULT_PORTS if service not in named]


def derived_endpoints(parts: Mapping[str, str]) -> dict[str, str]:
    """Return the missing endpoints by service, if another endpoint shows that Azurite uses its default ports."""
    for known, url in _named_endpoints(parts).items():
        if urlsplit(url).port == _DEFAULT_PORTS[known]:
            return {service: _beside(url, known, service) for service in missing_endpoints(parts)}
    return {}


def _named_endpoints(parts: Mapping[str, str]) -> dict[str, str]:
    names = {service: f"{service.lower()}endpoint" for service in _DEFAULT_PORTS}
    return {service: parts[name] for service, name in names.items() if name in parts}


def _is_emulated(url: str, account: str) -> bool:
    """Azurite has its own ports, and reads the account from the path or from the start of the host name."""
    address = urlsplit(url)
    names_account = address.path.strip("/") == account or address.netloc.startswith(f"{account}.")
    return bool(account) and names_account and address.port not in _AZURE_PORTS


def _beside(url: str, known: str, service: str) -> str:
    address = urlsplit(url)
    host = address.netloc.rpartition(":")[0].replace(f".{known.lower()}.", f".{service.lower()}.", 1)
    return address._replace(netloc=f"{host}:{_DEFAULT_PORTS[service]}").geturl()
