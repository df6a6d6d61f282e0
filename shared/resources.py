"""Alias of a released import path."""

from .retail.compat import resources

__all__ = ["resources"]
