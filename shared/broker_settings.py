"""Alias of a released import path."""

from .app.settings import EventHubsSettings, NamespaceSettings, ServiceBusSettings

__all__ = ["EventHubsSettings", "NamespaceSettings", "ServiceBusSettings"]
