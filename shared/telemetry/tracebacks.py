"""Logs the traceback of a failing handler at its first retry, for use during development.

An exception's text may quote the message body, so this is off unless `IDEMPOTENCY_LOG_TRACEBACKS` is `true`.
"""

import logging
import os
import traceback
from functools import lru_cache
from pathlib import Path

from ..idempotency import Event, Held, Retrying, TransientFailure

SETTING = "IDEMPOTENCY_LOG_TRACEBACKS"
_LIBRARY = Path(__file__).parents[1]
_logger = logging.getLogger("idempotency")


def tell(event: Event) -> None:
    """Log the traceback if the event reports an unexpected exception and traceback logging is turned on."""
    if not isinstance(event, Retrying | Held) or os.environ.get(SETTING, "").lower() != "true":
        return
    error = event.cause if isinstance(event, Retrying) else event.error
    if isinstance(error, TransientFailure):
        return
    frames = error.__traceback__
    while frames and Path(frames.tb_frame.f_code.co_filename).is_relative_to(_LIBRARY):
        frames = frames.tb_next
    lines = traceback.format_exception(type(error), error, frames or error.__traceback__)
    _log_once(event.consumer, event.key, "".join(lines).rstrip())


@lru_cache(maxsize=256)
def _log_once(consumer: str, key: str | None, text: str) -> None:
    _logger.error("%s: the handler raised an exception\n%s", consumer, text, extra={"key": key or ""})
