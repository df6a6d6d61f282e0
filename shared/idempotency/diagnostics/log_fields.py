"""Logs a record with fields, which Application Insights shows as `customDimensions`."""

import logging
from collections.abc import Mapping


def log_with_fields(
    logger: logging.Logger,
    level: int,
    fields: Mapping[str, object],
    message: str,
    *args: object,
    error: BaseException | None = None,
) -> None:
    """Like `logger.log` with `extra=`, which would raise if the app's record factory has set one of the fields."""
    if not logger.isEnabledFor(level):
        return

    path, line, function, _ = logger.findCaller(stacklevel=2)
    exc_info = (type(error), error, error.__traceback__) if error else None
    record = logger.makeRecord(logger.name, level, path, line, message, args, exc_info, function)
    vars(record).update(fields)
    logger.handle(record)
