"""Logs warnings about an app's configuration. They bypass the hook, because the default hook ignores all events."""

import logging
from contextlib import suppress
from functools import cache

_logger = logging.getLogger("idempotency.configuration")


@cache
def warn_once(message: str, *args: str) -> None:
    """Log a warning once per process. The arguments are kept, so pass declared names, never data from a message."""
    with suppress(Exception):  # A broken log handler must not fail a message.
        _logger.warning(message, *args)
