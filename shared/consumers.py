"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .app import Declared
from .app.wiring.consumers import DEFAULT_RETENTION as WEBHOOK_RETENTION
from .retail.compat import declared

__all__ = ["WEBHOOK_RETENTION", "Declared", "declared"]
