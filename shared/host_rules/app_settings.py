"""Finds app settings and connections by name. Like the Functions host, it ignores the case of a name."""

from collections.abc import Mapping

ZONE_SETTINGS = ("WEBSITE_TIME_ZONE", "TZ")
"""The settings that name the time zone of schedules. The first that has a value counts."""


def find_setting(settings: Mapping[str, str], name: str) -> str | None:
    """Return a setting's value, preferring the exact spelling. The host reads `A:B` from a setting named `A__B`."""
    if name in settings:
        return settings[name]
    wanted = configuration_path(name)
    return next((value for each, value in settings.items() if configuration_path(each) == wanted), None)


def configuration_path(name: str) -> str:
    """Return the form in which all spellings of a setting's name are equal."""
    return name.casefold().replace("__", ":")


def connection_settings(settings: Mapping[str, str], connection: str) -> dict[str, str]:
    """Return a connection's settings by their suffix in lower case, such as `__accountname`.

    The suffix of a connection string is empty.
    """
    prefix = connection.casefold()
    return {
        name.casefold().removeprefix(prefix): value
        for name, value in settings.items()
        if f"{name.casefold()}__".startswith(f"{prefix}__")
    }


def connection_name(settings: Mapping[str, str], connection: str, *, is_service_bus: bool = False) -> str:
    """Return the name under which the host finds a binding's connection.

    It prefers the prefix `AzureWebJobs`. Only the Service Bus extension tries the plain name first.
    """
    if is_service_bus and connection_settings(settings, connection):
        return connection
    prefixed = f"AzureWebJobs{connection}"
    return prefixed if connection_settings(settings, prefixed) else connection


def is_disabled(environment: Mapping[str, str], function: str) -> bool:
    """Whether an app setting turns off the function with this name."""
    names = f"AzureWebJobs.{function}.Disabled", f"AzureWebJobs_{function}_Disabled"
    return any((find_setting(environment, name) or "").lower() in ("true", "1") for name in names)
