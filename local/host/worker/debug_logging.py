"""Turns on the app's debug lines, without those of the packages that it uses."""

import logging
import os

from ..faults import is_library_file

SETTING = "PYTHON_ENABLE_DEBUG_LOGGING"
"""The app setting with which the real worker lowers the root logger's level."""
_TELEMETRY_AND_SDKS = ("asyncio", "azure", "azure_functions_runtime", "opentelemetry", "urllib3")
"""At DEBUG, these would log each export of telemetry, and then export that record too."""


def configure(handler: logging.Handler) -> None:
    """If the setting is on, lower the root logger's level and keep other packages' debug lines from `handler`."""
    if os.environ.get(SETTING, "").lower() in ("1", "true"):
        logging.getLogger().setLevel(logging.DEBUG)
        for name in _TELEMETRY_AND_SDKS:
            logging.getLogger(name).setLevel(logging.INFO)
        handler.addFilter(_is_wanted)


def _is_wanted(record: logging.LogRecord) -> bool:
    """Another package's debug lines are kept if the app has set the level of that package's logger."""
    if record.levelno > logging.DEBUG or not is_library_file(record.pathname):
        return True
    logger = logging.getLogger(record.name)
    while logger.parent and not logger.level:
        logger = logger.parent
    return logger is not logging.getLogger()
