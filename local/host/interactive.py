"""The host's output for a developer's terminal: the app's log lines and tracebacks, and the host's warnings."""

import logging
from datetime import timedelta

STOP_GRACE = timedelta(seconds=1)
"""A reload does not wait for an invocation that is retrying the code being replaced. Its message is delivered again."""


class _Formatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        text = record.app_log.message if hasattr(record, "app_log") else super().format(record).replace("\\n", "\n")
        return f"{self.formatTime(record, '%H:%M:%S')} {text}".replace("\n", "\n    ")


def configure_logging() -> None:
    """Apply the short format to the root logger's handlers."""
    logging.getLogger(__package__).setLevel(logging.WARNING)
    logging.getLogger(f"{__package__}.functions").setLevel(logging.INFO)
    for handler in logging.getLogger().handlers:
        handler.setFormatter(_Formatter())
        handler.addFilter(_is_shown)


def _is_shown(record: logging.LogRecord) -> bool:
    """The telemetry exporter logs each of its requests until the app has been imported."""
    from_sdk = hasattr(record, "app_log") and record.app_log.logger.startswith("azure.")
    return record.levelno >= logging.WARNING or not from_sdk
