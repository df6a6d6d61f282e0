"""Decides whether the text of an unexpected exception may be logged. That of the app's code may quote a message."""

import dis
import os

from ..errors import HandlerTimeout, LibraryText
from .code_locations import is_this_library
from .description import description_of, joined
from .mistakes import LikelyMistake

SETTING = "IDEMPOTENCY_LOG_TRACEBACKS"
_RAISE = dis.opmap["RAISE_VARARGS"]


def logs_tracebacks() -> bool:
    return os.environ.get(SETTING, "").lower() == "true"


def library_text(error: BaseException) -> str:
    """Return the parts of an exception's text and notes that the library wrote."""
    notes = [note for note in getattr(error, "__notes__", ()) if isinstance(note, LibraryText)]
    if _has_library_message(error):
        return joined(description_of(error), *(f" {note}" for note in notes))
    return " ".join(notes)


def has_only_library_text(error: BaseException) -> bool:
    """Whether the library wrote the exception's text and all its notes."""
    notes = getattr(error, "__notes__", ())
    return _has_library_message(error) and all(isinstance(note, LibraryText) for note in notes)


def _has_library_message(error: BaseException) -> bool:
    is_marked = len(error.args) == 1 and isinstance(error.args[0], LibraryText)
    return is_marked or isinstance(error, LikelyMistake | HandlerTimeout) or is_library_error(error)


def is_library_error(error: BaseException) -> bool:
    """Whether the exception comes from a `raise` statement of this library, which therefore wrote its text.

    The innermost frame alone does not show that, because a built-in function such as `int` has no frame of its own.
    """
    innermost = error.__traceback__
    while innermost and innermost.tb_next:
        innermost = innermost.tb_next

    if innermost is None or not is_this_library(innermost.tb_frame):
        return False
    return innermost.tb_frame.f_code.co_code[innermost.tb_lasti] == _RAISE
