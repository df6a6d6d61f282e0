"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .app import SettingsError
from .app.configuration.settings import (
    ConnectionString,
    CosmosSettings,
    Endpoint,
    StorageAccountName,
    StorageConnectionString,
    StorageSettings,
)
from .retail.settings import PaymentsSettings, Settings

__all__ = [
    "ConnectionString",
    "CosmosSettings",
    "Endpoint",
    "PaymentsSettings",
    "Settings",
    "SettingsError",
    "StorageAccountName",
    "StorageConnectionString",
    "StorageSettings",
]
