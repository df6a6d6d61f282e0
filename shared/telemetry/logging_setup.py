"""Keeps the app's own logging set-up from hiding the library's records, which `status` and the alerts read.

The worker puts the exporter's handler on the root logger before it imports the app, which can then remove it. The
library only warns of that. A handler of its own could export a record twice, or past a filter that redacts it.
"""

import asyncio
import logging
import os
import sys
from contextlib import suppress
from functools import cache
from logging.handlers import MemoryHandler, QueueHandler

from opentelemetry.metrics import get_meter_provider

LOGGER_NAME_SETTING = "PYTHON_APPLICATIONINSIGHTS_LOGGER_NAME"
EXPORT_SETTING = "PYTHON_APPLICATIONINSIGHTS_ENABLE_TELEMETRY"
OWN_EXPORT_SETTING = "PYTHON_ENABLE_OPENTELEMETRY"
"""The setting of an app that configures the exporter in its own code."""
TRUE_VALUES = ("1", "true", "t", "yes", "y")
"""The values that turn on a setting of the Python worker."""
_HIDDEN = "The logger idempotency does not reach Application Insights, so `status` and alerts miss failing messages."

_logger = logging.getLogger("idempotency")


def enable_loggers() -> None:
    """Enable the library's loggers. By default, the app's `dictConfig` or `fileConfig` disables all existing ones."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == _logger.name and isinstance(logger, logging.Logger):
            logger.disabled = False


def check_after_import() -> None:
    """Enable the loggers now and after the app's import, and then warn if their records cannot reach the exporter."""
    enable_loggers()
    with suppress(RuntimeError):  # The worker imports an app on its event loop. A test or a command has none.
        asyncio.get_running_loop().call_soon(_check)


def hidden_records_warning() -> str | None:
    """Return a warning with its remedy, unless the records reach the exporter or the app has silenced them by level."""
    if _logger.level > logging.WARNING:
        return None
    remedy = _remedy()
    return remedy and f"{_HIDDEN} {remedy}"


def _remedy() -> str | None:
    handlers = [*_logger.handlers, *(logging.root.handlers if _logger.propagate else ())]
    if any(map(_may_export, handlers)):
        return None if _logger.isEnabledFor(logging.WARNING) else "Set its level, or the root logger's, to INFO."

    if not _logger.propagate:
        return "Remove its propagate=False."
    if os.environ.get(LOGGER_NAME_SETTING):
        return f"Remove the setting {LOGGER_NAME_SETTING}, or add that logger's handlers to the logger idempotency."
    return (
        "Keep the exporter's handler on the root logger: do not clear its handlers, call basicConfig without "
        "force=True, leave `root` out of dictConfig, and replace fileConfig with dictConfig."
    )


def _may_export(handler: logging.Handler) -> bool:
    is_exporter = any(base.__module__.startswith("opentelemetry.") for base in type(handler).__mro__)
    return is_exporter or isinstance(handler, QueueHandler | MemoryHandler)


def _check() -> None:
    enable_loggers()

    # Commands and tests can have the setting too, but only a worker has also configured the SDK.
    values = [os.environ.get(name, "") for name in (EXPORT_SETTING, OWN_EXPORT_SETTING)]
    has_setting = any(value.strip().lower() in TRUE_VALUES for value in values)
    if has_setting and hasattr(get_meter_provider(), "force_flush") and (warning := hidden_records_warning()):
        _print_once(warning)


@cache
def _print_once(warning: str) -> None:
    """Write to standard error, which the host logs. The set-up that is reported could hide a log record."""
    sys.stderr.write(f"Warning: {warning}\n")
    sys.stderr.flush()
