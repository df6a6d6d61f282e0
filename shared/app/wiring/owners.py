"""Reads from the app settings which deployment this is, and where it sends the messages that it publishes."""

import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from ...idempotency import Destination, DestinationKind
from ...idempotency.outbox.owner import Owner
from ..declarations.declarations import Declarations
from ..declarations.setting_names import resolve
from ..errors import SettingsError
from ..settings.connections import EventHubsSettings, ServiceBusSettings

_ENDPOINT = re.compile(r"(?:^|;)endpoint=([^;]+)", re.IGNORECASE)
_NAME = re.compile(r"[\w ./-]+")


def owner_of(declarations: Declarations, environment: Mapping[str, str], to: Destination | None = None) -> Owner:
    """Describe this deployment. The target is empty without a destination, or if one of its settings is unusable."""
    site = environment.get("WEBSITE_SITE_NAME", "")
    slot = environment.get("WEBSITE_SLOT_NAME", "")

    target = leases = ""
    with suppress(SettingsError):
        leases = _name(declarations.topology.lease_container, environment)
    if to:
        with suppress(SettingsError):
            target = f"{_host(declarations, environment, to)}/{_name(to.name, environment)}"

    return Owner(f"{site}/{slot}" if site or slot else "", target, leases)


def _host(declarations: Declarations, environment: Mapping[str, str], to: Destination) -> str | None:
    kind = EventHubsSettings if to.kind is DestinationKind.EVENT_HUB else ServiceBusSettings
    settings = kind.read(environment, declarations.connections[kind.service])

    if settings.connection_string:
        endpoint: str = _ENDPOINT.findall(settings.connection_string.get_secret_value())[0]
    else:
        endpoint = f"sb://{settings.host}"
    return urlsplit(endpoint).hostname


def _name(declared: str, environment: Mapping[str, str]) -> str:
    """Resolve a name. The result is stored, so leave out a value that is no name: it may be a misplaced secret."""
    name = resolve(declared, environment)
    return name if _NAME.fullmatch(name) else ""
