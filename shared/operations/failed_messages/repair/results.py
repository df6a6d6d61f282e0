"""Describes what a command did with each failed message, also if the command was interrupted."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Protocol

from ...audit.earlier_try import FINISHED_EARLIER
from ...risks import RiskKind, kinds_of
from ...text import first_names, with_arguments
from ..copies.prediction import Advice, Prediction

MAY_HAVE_BEEN_SENT = "Its copy may or may not have been sent. Resubmit it again before you do anything else with it."
MAY_BE_LISTED = "It may still be listed. If so, run this command again."
_NAMES_SHOWN = 10


class Disposition(StrEnum):
    """What a resubmit or discard command did with a failed message or, in a dry run, would do."""

    RESUBMITTED = "resubmitted"
    ALREADY_PROCESSED = "already processed"
    DISCARDED = "discarded"
    FINISHED = FINISHED_EARLIER
    SKIPPED = "skipped"
    FAILED = "failed again"
    UNAVAILABLE = "unavailable"
    UNKNOWN = "unknown"

    @property
    def removes(self) -> bool:
        """Whether this outcome takes the message off the list of failed messages."""
        return self in (Disposition.RESUBMITTED, Disposition.ALREADY_PROCESSED, Disposition.DISCARDED)

    @property
    def is_done(self) -> bool:
        """Whether nothing is left to do for the message."""
        return self.removes or self is Disposition.FINISHED

    def label(self, *, dry_run: bool) -> str:
        verb = "removed (already processed)" if self is Disposition.ALREADY_PROCESSED else self.value
        return f"would be {verb}" if dry_run and self.removes else verb


_DISPOSITIONS = {
    Advice.SEND: Disposition.RESUBMITTED,
    Advice.DONE: Disposition.ALREADY_PROCESSED,
    Advice.SKIP: Disposition.SKIPPED,
}


@dataclass(frozen=True, slots=True)
class Result:
    """What a command did with one failed message. A field with `repr=False` is left out of `--json`."""

    name: str
    outcome: Disposition
    detail: str
    diff: Sequence[str] = ()
    """The unified diff, if the message was edited."""
    why: str = field(default="", repr=False)
    """`detail` without the command or options at its end. Empty if it has none."""
    remarks: Sequence[str] = field(default=(), repr=False)
    """The parts of `detail` that the operator must read, even if the results are too many to show."""
    risks: Sequence[RiskKind] = ()
    """The kinds of risk for which the message was skipped, or else those that were accepted."""
    partitions: Sequence[str] = ()

    @classmethod
    def of(cls, name: str, prediction: Prediction, diff: Sequence[str] = ()) -> "Result":
        detail = with_arguments(prediction.text, prediction.remedy.arguments if prediction.remedy else ())
        remarks = [*prediction.remarks, *(risk.text for risk in prediction.risks)]
        if prediction.risks and prediction.advice is Advice.SKIP:
            remarks = [detail]
        outcome = _DISPOSITIONS[prediction.advice]
        return cls(name, outcome, detail, diff, prediction.text, remarks, kinds_of(prediction.risks))

    @classmethod
    def unknown(cls, name: str, detail: str) -> "Result":
        return cls(name, Disposition.UNKNOWN, detail, remarks=[detail])

    @classmethod
    def finished_earlier(cls, name: str, detail: str) -> "Result":
        return cls(name, Disposition.FINISHED, detail, remarks=[detail])

    def with_remark(self, remark: str) -> "Result":
        return replace(self, detail=f"{self.detail} {remark}", why="", remarks=[*self.remarks, remark])


type Report = Callable[[Result], None]
"""A callback that receives each message's result. After an error, a message without a result is unchanged."""


class Remarked(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def remarks(self) -> Sequence[str]: ...


def remarks_on(results: Iterable[Remarked]) -> list[str]:
    """Return one line for each remark, which names the messages that it applies to."""
    names = defaultdict[str, list[str]](list)
    for result in results:
        for remark in result.remarks:
            names[remark].append(result.name)
    return [f"{first_names(affected, _NAMES_SHOWN)}: {remark}" for remark, affected in names.items()]


def not_reached(count: int) -> str:
    return f"Not changed, because the command stopped before it got to them: {count:,}. Run it again to finish."
