"""Alias of a released import path."""

from .app.topology_limits import *  # noqa: F403
