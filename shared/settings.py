"""Alias of a released import path."""

from .app import SettingsError
from .app.settings import CosmosSettings, StorageSettings
from .retail.compat import PaymentsSettings, Settings

__all__ = ["CosmosSettings", "PaymentsSettings", "Settings", "SettingsError", "StorageSettings"]
