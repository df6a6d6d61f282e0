"""Logs the traceback of a failing handler once for each message, for use during development.

An exception's text may quote the message body, so this is off unless `IDEMPOTENCY_LOG_TRACEBACKS` is `true`.
That setting also moves the record of an HTTP 500 from the table `traces` to `exceptions`. `status` then misses
exceptions in a route's `caller=` and `verify=`.
"""

import logging
import traceback
from dataclasses import dataclass, field
from functools import lru_cache
from types import TracebackType

from ..idempotency import ClaimLeft, DeliveryEnded, Event, Held, Reason, Rejected, Retrying, TransientFailure, once
from ..idempotency.diagnostics.code_locations import is_own, place_of
from ..idempotency.diagnostics.exception_text import is_library_error, logs_tracebacks
from ..idempotency.diagnostics.log_fields import log_with_fields
from .bounded import bounded_id

EVENT = "HandlerRaised"
_HANDLER = "the handler"
_logger = logging.getLogger("idempotency")


@dataclass(frozen=True, slots=True)
class _Report:
    """Equal reports are logged once. The text is not compared, because it can have a new request id for each try."""

    consumer: str
    culprit: str
    key: str | None
    message_id: str | None
    body_hash: int | None
    place: str
    text: str = field(compare=False)


def tell(event: Event) -> None:
    """Log the traceback if the event reports an exception of the app's code and traceback logging is turned on."""
    if not logs_tracebacks():
        return

    match event:
        case Retrying(cause=error) | Held(error=error):
            _log(event, _HANDLER, _original(error))
        case DeliveryEnded(error=Exception() as error, behind=None):
            # `Held` reports a consumer's unexpected exception. A `once` function has no such event.
            if error.__traceback__ and (event.delivery.source == once.SOURCE or isinstance(error, TransientFailure)):
                _log(event, _HANDLER, _original(error))
        case DeliveryEnded(outcome=Rejected(reason=Reason.FAILED | Reason.UNCERTAIN), cause=Exception() as error):
            _log(event, _HANDLER, _original(error))
        case DeliveryEnded(outcome=Rejected(reason=reason), cause=Exception() as error):
            if _own_frames(error):  # Otherwise the function returned an unusable value, as the rejection says.
                _log(event, "identity=" if reason is Reason.NO_STABLE_KEY else "fingerprint=", error)
        case ClaimLeft(cause=Exception() as error):
            _log(event, "a look-up", _original(error))


def _original(error: Exception) -> Exception | None:
    """Return the exception to show. A `TransientFailure` has one only if the app's code raised its cause."""
    if not isinstance(error, TransientFailure):
        return error

    cause = error.__cause__
    if not isinstance(cause, Exception):
        return None
    if _own_frames(error) and not is_library_error(error):
        return error  # The app has converted the cause itself, and the traceback shows both.
    return cause if error.from_provider or _own_frames(cause) else None


def _own_frames(error: Exception) -> TracebackType | None:
    """Return the traceback from the first frame of the app's own code."""
    frames = error.__traceback__
    while frames and not is_own(frames.tb_frame):
        frames = frames.tb_next
    return frames


def _log(event: Retrying | Held | DeliveryEnded | ClaimLeft, culprit: str, error: Exception | None) -> None:
    if error is None:
        return

    if isinstance(event, ClaimLeft):
        message_id: str | None = event.message_id
        body_hash = None
    else:
        message_id = event.identity or event.delivery.message_id
        body_hash = hash(event.delivery.body)

    lines = traceback.format_exception(type(error), error, _own_frames(error) or error.__traceback__)
    text = "".join(lines).rstrip()
    _log_once(_Report(event.consumer, culprit, event.key, bounded_id(message_id), body_hash, place_of(error), text))


@lru_cache(maxsize=256)
def _log_once(report: _Report) -> None:
    fields = {
        "event": EVENT,
        "consumer": report.consumer,
        "key": report.key or "",
        "messageId": report.message_id or "",
    }
    message = "%s: %s raised an exception\n%s"
    log_with_fields(_logger, logging.ERROR, fields, message, report.consumer, report.culprit, report.text)
