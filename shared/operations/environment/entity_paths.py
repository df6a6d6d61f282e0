"""Compares the `EntityPath` of a Service Bus or Event Hubs connection string with the entity that it is used for.

The Service Bus clients of the host and of the Python SDK refuse such a name; only the host ignores case. On Event Hubs
it can work: some versions of the host read the hub in `EntityPath`, and the Python SDK ignores it.
"""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from ...app import SettingsError
from ...app.declarations.setting_names import resolve
from ...host_rules.app_settings import find_setting
from ..errors import InvalidRequest

if TYPE_CHECKING:
    from azure.servicebus.aio import ServiceBusClient

    from .services import Services

_ENTITY_PATH = re.compile(r"(?:^|;)\s*EntityPath=([^;]*)", re.IGNORECASE)
_CHILD_PATH = re.compile(r"/(subscriptions/|\$).*", re.IGNORECASE)
"""Matches the part of a path that names a subscription or a dead-letter queue."""


def limit_of(setting: str) -> str:
    """Describe the problem without any part of the setting's value."""
    return (
        f"{setting} is limited to one entity by the EntityPath in its connection string, but is needed for another. "
        "Use a connection string for the whole namespace, or correct the name."
    )


def service_bus_for(services: "Services", entity: str) -> "ServiceBusClient":
    """Return the client for a queue or topic. Raises `InvalidRequest` where the SDK would raise `ValueError`."""
    setting = services.runtime.declarations.connections.service_bus
    if is_limited_to_another(setting, entity, services.target.settings, by_host=False):
        raise InvalidRequest(limit_of(setting))
    return services.service_bus()


def is_limited_to_another(setting: str, entity: str, settings: Mapping[str, str], *, by_host: bool) -> bool:
    """Whether the connection's `EntityPath` is not `entity`. `by_host` compares as the host does, not as the SDK."""
    found = _ENTITY_PATH.search(find_setting(settings, setting) or "")
    path = found[1].strip() if found else ""
    if not path:
        return False
    try:
        name = resolve(entity, settings)
    except SettingsError:  # Other checks report the missing setting.
        return False
    if by_host:
        return _CHILD_PATH.sub("", name).casefold() != _CHILD_PATH.sub("", path).casefold()
    return name != path
