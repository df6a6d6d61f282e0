"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .app.connection_strings import *  # noqa: F403
