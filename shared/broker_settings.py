"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .app.settings import EventHubsSettings, NamespaceSettings, ServiceBusSettings

__all__ = ["EventHubsSettings", "NamespaceSettings", "ServiceBusSettings"]
