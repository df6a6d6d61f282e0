"""What an operator reads when the retry policy rejects a message. No text quotes the message."""

from ..diagnostics.code_locations import place_of
from ..errors import Failed, TransientFailure, Unresolved


def gave_up(failure: TransientFailure, *, after: str) -> Failed:
    if failure.waits_for:
        what = f"Waiting for {failure.waits_for}"
    elif isinstance(failure, Unresolved):
        what = str(failure).removesuffix(".")
    else:
        what = place_of(failure.__cause__ if isinstance(failure.__cause__, Exception) else failure)
    return Failed(f"{what}; gave up after {after}. Fix the cause, then resubmit.")


def kept_failing(error: Exception, invocations: int, *, others_succeeded: bool) -> Failed:
    others = "other messages" if others_succeeded else "no other message"
    return _unexpected(error, f"failed in {invocations} invocations while {others} succeeded")


def known_fault(error: Exception) -> Failed:
    return _unexpected(error, "an earlier event was rejected for the same exception")


def _unexpected(error: Exception, why: str) -> Failed:
    return Failed(f"{place_of(error)}; {why}. Fix the handler or the message, then resubmit.")
