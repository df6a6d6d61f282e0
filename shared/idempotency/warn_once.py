"""Warnings about an app's configuration. They go to the log directly, because the default hook is silent."""

import logging
from contextlib import suppress
from functools import cache

_logger = logging.getLogger("idempotency.configuration")


@cache
def warn_once(message: str, *args: str) -> None:
    """Log a warning once per process. The arguments are kept, so pass declared names, never data from a message."""
    with suppress(Exception):  # a broken log handler must not fail a message
        _logger.warning(message, *args)
