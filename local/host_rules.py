"""Gives the local host the library's implementation of the Functions host's rules.

The worker must not import this module: there, the name `shared` may belong to the user's app.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__ == "local":  # `local` is a top-level package in a clone, but not in the wheel
    from shared.host_rules import app_settings, host_json, requests, routes, schedules
else:
    from ..host_rules import app_settings, host_json, requests, routes, schedules

__all__ = ["app_settings", "host_json", "requests", "routes", "schedules"]
