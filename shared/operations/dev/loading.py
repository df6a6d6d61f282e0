"""Tells whether the `dev` command is loading the app, as it does after each save."""

import time
from pathlib import Path

from ..environment.target import DEV_SETTINGS, dev_is_running
from ..errors import ServiceUnavailable

_FLAG = DEV_SETTINGS.with_name("loading")
"""`dev` creates this file when it notices a change, and deletes it when the load has succeeded or failed."""
_MAX_SECONDS = 120.0
_POLL_SECONDS = 0.05


def is_loading(app: Path) -> bool:
    return (app / _FLAG).exists() and dev_is_running(app)


def wait_until_loaded(app: Path, seconds: float = _MAX_SECONDS) -> None:
    """Raises `ServiceUnavailable` after `seconds`, or if `dev` stops: the command must not choose another target."""
    deadline = time.monotonic() + seconds
    while is_loading(app):
        if time.monotonic() > deadline:
            raise ServiceUnavailable(f"`dev` is still loading the app after {seconds:.0f} s. Check its output.")
        time.sleep(_POLL_SECONDS)
    if not dev_is_running(app):
        raise ServiceUnavailable("`dev` stopped while it was loading the app. Check its output.")
