"""What `shared.wiring` leads to, unless a fork has kept its own file. Hand-written triggers get consumers here."""

from .runtime import FILE, TOPOLOGY, App, app, by_name, text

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

_app = app()

OPENAPI = FILE.read_text(encoding="utf-8") if _app.declarations.hand_wired else text()
consumer = _app.consumer
subscription_consumer = _app.subscription_consumer
stream_consumer = _app.stream_consumer
http_consumer = _app.http_consumer
webhook_consumer = _app.webhook_consumer
catch_up_consumer = _app.catch_up_consumer
resource = _app.resource
relay = _app.relay
