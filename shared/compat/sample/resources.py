"""What `shared.resources` leads to, unless a fork has kept its own file."""

from .runtime import resources

__all__ = ["resources"]
