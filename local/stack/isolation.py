"""Keeps a local run away from cloud connections in the user's settings file or shell."""

import re
from collections.abc import Collection, Mapping

_KEYLESS_NAME = re.compile(r"(__|:)(fullyQualifiedNamespace|accountEndpoint|accountName|\w*serviceUri)$", re.IGNORECASE)
_CONNECTION_VALUE = re.compile(
    r"\b(AccountKey|AccountEndpoint|SharedAccessKey|SharedAccessSignature|InstrumentationKey)=|\.database\.windows\.net"
    r"|@Microsoft\.KeyVault\(",  # Core Tools replaces a reference with the secret, which can be any connection
    re.IGNORECASE,
)
_LOOPBACK = re.compile(r"://(localhost|127\.0\.0\.1|\[::1\])([:/;]|$)", re.IGNORECASE)


def excluded(own: Mapping[str, str], provided: Collection[str]) -> list[str]:
    """The names in `own` that a local run must not see: any form of a provided setting, and Azure connections."""
    replaced = {connection_of(name) for name in provided if "__" not in name}
    return sorted(name for name, value in own.items() if connection_of(name) in replaced or _is_remote(name, value))


def isolated(own: Mapping[str, str], provided: Mapping[str, str]) -> dict[str, str]:
    """The `provided` settings, and those of the user's `own` that are safe beside them."""
    unsafe = set(excluded(own, provided))
    return {**{name: value for name, value in own.items() if name not in unsafe}, **provided}


def connection_of(name: str) -> str:
    """The connection that a setting belongs to, under every spelling that the Functions host accepts."""
    path = name.lower().replace(":", "__").removeprefix("connectionstrings__")
    return path.partition("__")[0].removeprefix("azurewebjobs")


def is_local(value: str) -> bool:
    """Whether a connection string or an address leads to this machine."""
    return bool(_LOOPBACK.search(f"://{value}")) or "usedevelopmentstorage=true" in value.lower()


def _is_remote(name: str, value: str) -> bool:
    return bool(_KEYLESS_NAME.search(name) or _CONNECTION_VALUE.search(value)) and not _LOOPBACK.search(value)
