"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .app.topology_limits import *  # noqa: F403
