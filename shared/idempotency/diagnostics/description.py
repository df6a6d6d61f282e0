"""Keeps what code must know about a failure beside its text, so that the text can be reworded.

A `Description` is a string, so it passes unchanged through exceptions, outcomes and listings. Any other string, such as
a handler's own text, has the default fields whatever it says. Slicing and formatting give such a plain string, so
combine descriptions with `joined`.
"""

from collections.abc import Callable
from enum import StrEnum
from typing import Self

LONGEST_DESCRIPTION = 2_000
"""Where a rejection's text is cut: half of the length that Service Bus accepts as a dead-letter description."""


class Code(StrEnum):
    """The failures that are treated differently from others with the same `Reason` or exception. Codes are stored."""

    OTHER = "Other"
    NO_ID = "NoId"
    REUSED_VERSION = "ReusedVersion"
    LATE_VERSION_ZERO = "LateVersionZero"
    TOO_OLD_TO_COMPARE = "TooOldToCompare"
    FAR_FUTURE_VERSION = "FarFutureVersion"
    EARLY_VERSION = "EarlyVersion"
    OVERTAKEN = "Overtaken"
    """The message made its calls, and a newer version then overtook it."""
    NO_LOOK_UP = "NoLookUp"
    """A call is in doubt, and its effect has neither `look_up` nor `keys_honoured_for`."""
    CRASHED = "Crashed"
    """A worker ended while it ran the message or the timer's step, which is tried again."""
    CRASHED_CALL = "CrashedCall"
    """A crash has stopped the key of a `once` function."""
    TIMED_OUT = "TimedOut"
    PARTITION_GONE = "PartitionGone"
    """A timer's partition no longer matches `for_each=`."""
    OVER_QUOTA = "OverQuota"
    """A broker has refused a message because the entity is full."""


class Description(str):
    """The text of a failure, with its code and its shorter forms."""

    __slots__ = ("code", "fault", "for_client", "summary")

    code: Code
    summary: str
    """What commands show. It lacks hashes, and advice that may no longer be true when it is read."""
    fault: str
    """What went wrong, without a count of retries or a remedy. `Failed` messages are grouped by it."""
    for_client: str
    """What an HTTP client gets. It lacks what is meant for the app's developer."""

    def __new__(
        cls,
        text: str,
        code: Code = Code.OTHER,
        *,
        summary: str | None = None,
        fault: str | None = None,
        for_client: str | None = None,
    ) -> Self:
        self = super().__new__(cls, text)
        self.code = code
        self.summary = str(self) if summary is None else summary
        self.fault = self.summary if fault is None else fault
        self.for_client = str(self) if for_client is None else for_client
        return self

    def edited(self, edit: Callable[[str], str]) -> "Description":
        """Apply a change, such as a truncation, to the text and to each of its shorter forms."""
        return Description(
            edit(self), self.code, summary=edit(self.summary), fault=edit(self.fault), for_client=edit(self.for_client)
        )


def described(text: str) -> Description:
    """Give a plain string the default fields."""
    return text if isinstance(text, Description) else Description(text)


def description_of(error: BaseException) -> Description:
    """Return an exception's text with its fields."""
    has_fields = len(error.args) == 1 and isinstance(error.args[0], Description)
    return described(error.args[0] if has_fields else str(error))


def code_of(error: BaseException) -> Code:
    """Return an exception's code, without running the `__str__` of a class of the app."""
    return next((text.code for text in error.args if isinstance(text, Description)), Code.OTHER)


def advice(text: str, code: Code = Code.OTHER) -> Description:
    """Return a part of a description that its summary leaves out."""
    return Description(text, code, summary="")


def aside(text: str) -> Description:
    """Return a part of a description that its summary has, but that is no part of its `fault`."""
    return Description(text, fault="")


def joined(*texts: str, code: Code | None = None) -> Description:
    """Concatenate the texts and each of their shorter forms. Without `code`, the first one that has a code gives it."""
    parts = [described(text) for text in texts]
    return Description(
        "".join(parts),
        code or next((part.code for part in parts if part.code is not Code.OTHER), Code.OTHER),
        summary="".join(part.summary for part in parts),
        fault="".join(part.fault for part in parts),
        for_client="".join(part.for_client for part in parts),
    )
