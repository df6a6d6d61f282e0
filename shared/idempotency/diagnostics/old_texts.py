"""Derives a description's fields from its text, for records that have no code. No other module matches such text.

Releases up to 0.15.0 stored only the text. These are frozen copies of what they wrote, so they stay as they are when an
error is reworded.
"""

import re

from ..errors import Reason
from .description import Code, Description

_MAX_DESCRIPTION = 4_096
_HONOUR_KEYS = (
    " To resolve later calls without an operator, give the Effect a look_up, or keys_honoured_for= if the provider "
    "deduplicates by idempotency key."
)
_REWRITES = (
    (r" \(consumer [^,]{1,200}, key [0-9a-f]{40}\)", ""),
    (r"\bmessage (.+) was processed with content \S+; this delivery .*", r"Id \1 was already used for other content."),
    (r"^An earlier call used the id of message (.+) for other content", r"Id \1 was already used for other content"),
    (r" started at \S+ with idempotency key \S+, and its outcome is unknown", " has an unknown outcome"),
    (r" completed with idempotency key \S+, but", " completed, but"),
    (r" Check with the provider, (and )?run `effects resolve`(, then resubmit the message)?\.", ""),
    (re.escape(_HONOUR_KEYS), ""),
    (r" If the provider deduplicates by idempotency key, set keys_honoured_for= .*? without an operator\.", ""),
    (r" Find out, and record it with `effects resolve`\.", ""),
    (r" If the call also satisfies the new request, run `effects resolve --correct`\.", ""),
    (r" Reverse the call and run `effects close`, .*? `effects lift`( and resubmit the message)?\.", ""),
    (r" Reverse the call, run `effects close` .*? --correct` and resubmit\.", ""),
    (r" Fix the (cause|handler or the message)(, then resubmit)?\.$", ""),
)
_REUSED_VERSION = r"Version -?\d+ was processed with different content\."
_LATE_ZERO = "Version 0 arrived after version 1, so it was not applied."
_OVERTAKEN = "the message then ended as Stale."
_CRASHED_CALL = (
    r"crashed or was cancelled after [\d:T+-]+, so it is unknown whether the work was done\. "
    r"Find out, and record it with `effects resolve`\.$"
)
_CRASHED_STEP = "The worker stopped while this step was running or waiting for its turn."


def old_rejection(reason: str, text: str) -> Description:
    """Read the description of a dead letter, a parked event or a stored refusal."""
    summary = _summary(text)
    fault = summary.partition(";")[0] if reason == Reason.FAILED else None  # The counts of its retries follow.
    return Description(text, _code_of_rejection(reason, text), summary=summary, fault=fault)


def old_step_cause(text: str) -> Description:
    """Read the cause of a timer's unfinished step."""
    code = Code.OTHER
    if text == _CRASHED_STEP:
        code = Code.CRASHED
    elif text.startswith("HandlerTimeout"):
        code = Code.TIMED_OUT
    return Description(text, code, summary=_summary(text))


def old_logged_error(text: str) -> Description:
    """Read the error or the description of a log record."""
    code = Code.OTHER
    if text.startswith("Unresolved: Earlier runs that did not finish"):
        code = Code.CRASHED
    elif re.search(r"Version \d+ has not arrived; version \d+ is waiting for it.", text):
        code = Code.EARLY_VERSION
    elif "resource-limit-exceeded" in text:
        code = Code.OVER_QUOTA
    elif _HONOUR_KEYS in text:
        code = Code.NO_LOOK_UP
    return Description(text, code, summary=_summary(text))


def was_given_up(text: str) -> bool:
    """Whether an operator has parked an outbox message with this description. Releases since 0.11.0 store `givenUp`."""
    return text.startswith("Given up: ")


def _summary(text: str) -> str:
    summary = text[:_MAX_DESCRIPTION]
    for pattern, replacement in _REWRITES:
        summary = re.sub(pattern, replacement, summary)
    return summary


def _code_of_rejection(reason: str, text: str) -> Code:
    match reason:
        case Reason.FINGERPRINT_MISMATCH if re.match(_REUSED_VERSION, text):
            return Code.REUSED_VERSION
        case Reason.REFUSED if text.startswith(_LATE_ZERO):
            return Code.LATE_VERSION_ZERO
        case Reason.UNACCOUNTED if text.partition(" Nothing was committed.")[0].endswith(_OVERTAKEN):
            return Code.OVERTAKEN
        case Reason.UNCERTAIN if re.search(_CRASHED_CALL, text):
            return Code.CRASHED_CALL
    return Code.OTHER
