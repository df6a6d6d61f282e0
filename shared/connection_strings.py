"""Alias of a released import path."""

from .app.connection_strings import *  # noqa: F403
