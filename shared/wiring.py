"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .retail.compat import FILE, TOPOLOGY, App, app, by_name, text

__all__ = [
    "OPENAPI",
    "TOPOLOGY",
    "App",
    "app",
    "by_name",
    "catch_up_consumer",
    "consumer",
    "http_consumer",
    "relay",
    "resource",
    "stream_consumer",
    "subscription_consumer",
    "webhook_consumer",
]

OPENAPI = FILE.read_text(encoding="utf-8") if app().declarations.hand_wired else text()
consumer = app().consumer
subscription_consumer = app().subscription_consumer
stream_consumer = app().stream_consumer
http_consumer = app().http_consumer
webhook_consumer = app().webhook_consumer
catch_up_consumer = app().catch_up_consumer
resource = app().resource
relay = app().relay
