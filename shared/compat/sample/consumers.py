"""What `shared.consumers` leads to, unless a fork has kept its own file."""

from ...app import Declared
from ...app.wiring.consumers import DEFAULT_RETENTION as WEBHOOK_RETENTION
from .runtime import declared

__all__ = ["WEBHOOK_RETENTION", "Declared", "declared"]
