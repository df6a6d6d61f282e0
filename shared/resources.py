"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .retail.compat import resources

__all__ = ["resources"]
