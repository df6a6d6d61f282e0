"""The development server behind `idempotent-consumers dev`: the services that one app needs, and a reloading host."""

from .plan import Options, Plan
from .server import serve

__all__ = ["Options", "Plan", "serve"]
