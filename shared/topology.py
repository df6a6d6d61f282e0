"""Alias of a released import path."""

from .app.topology import *  # noqa: F403
