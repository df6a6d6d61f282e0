"""Describes what an operator's request does to a timer. The preview, the result and the audit list the same items."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from ...timers.changes import Change
from ...timers.progress import Progress
from ...timers.record import State, Step
from ..audit.times import Times
from ..audit.trail import Subject
from ..risks import Risk, RiskKind
from ..shown import version_of
from ..text import counted, tally
from .timer_calls import Calls
from .timers import cause_text, range_text, time_text

MAY_REPEAT = Risk(
    RiskKind.DUPLICATE,
    "Held times may have run already, in another database account or longer ago than their markers last. They are "
    "then applied again, and their external calls are repeated.",
)
HAS_STARTED = Risk(
    RiskKind.STARTED_STEP,
    "A step is running, or has an external call that is done or in doubt. Skipping does not stop the step or undo the "
    "call, so a call may be left without its commit.",
)
_UNDER_WAY = (State.WAITING, State.RUNNING)


@dataclass(frozen=True, slots=True)
class Request:
    """What an operator asks of one timer."""

    action: str
    """`skip` or `retry`."""
    name: str
    partition: str | None = None
    until: datetime | None = None
    """The last time to give up."""
    time: datetime | None = None
    """Selects the steps of this time alone."""

    @property
    def outcome(self) -> str:
        return "given up" if self.action == "skip" else "queued to run"

    @property
    def parameters(self) -> dict[str, str]:
        times = {"until": self.until, "time": self.time}
        given = {name: time_text(time) for name, time in times.items() if time}
        return given | ({"partition": self.partition} if self.partition else {})


@dataclass(frozen=True, slots=True)
class Item:
    """A step, or a range of times that have no step."""

    times: Times
    detail: str
    step: Step | None = None

    @property
    def name(self) -> str:
        """Such as `billing/2027-03-01T02:00:00Z/ann`."""
        times = self.times
        return "/".join(filter(None, [times.timer, range_text(times.first, times.last, ".."), times.partition]))

    @property
    def partitions(self) -> list[str]:
        return [self.times.partition] if self.times.partition else []


@dataclass(frozen=True, slots=True)
class TimerChange:
    """What a request does to a timer in one state."""

    request: Request
    effect: Change
    calls: Calls
    progress: Progress = field(repr=False)
    """The timer's record with the change, which has not been saved."""
    has_partitions: bool
    refused: Sequence[Risk] = ()
    """The risks for which the change was not made."""

    @property
    def name(self) -> str:
        return self.request.name

    @property
    def place(self) -> str:
        return f"timer {self.name}"

    @property
    def version(self) -> str:
        return version_of(self.record_version, sorted(self.calls.refused))

    @property
    def record_version(self) -> str:
        """The app's own retries do not change this, unless they end in another way.

        For a skip until some time, steps that are under way count only by their times. So a timer can be stopped
        while it runs.
        """
        effect = self.effect
        moving = [step for step in effect.steps if step.state in _UNDER_WAY and self.request.until]
        exact = [step for step in effect.steps if step.state not in _UNDER_WAY or not self.request.until]
        steps = [(step.partition, step.due, step.state, step.cause, step.began) for step in exact]

        in_motion = {step.partition for step in moving}
        behind = [behind for behind in effect.behind if behind.partition not in in_motion]
        times = {effect.first, *(step.due for step in moving), *(behind.last for behind in effect.behind)}
        return version_of(steps, behind, sorted(filter(None, times)), effect.released, self.risks)

    @property
    def risks(self) -> Sequence[Risk]:
        if self.request.action == "retry":
            return (MAY_REPEAT,) if self.effect.may_repeat else ()
        return (HAS_STARTED,) if self.effect.is_running or self.calls.made else ()

    @property
    def items(self) -> list[Item]:
        """The affected times, by partition and then oldest first."""
        return sorted(self._items(), key=lambda item: (item.times.partition or "", item.times.first))

    @property
    def subjects(self) -> list[Subject]:
        subjects = [_subject_of(item) for item in self.items]
        return [*subjects, Subject(self.name, None)] if self.effect.released else subjects

    @property
    def release(self) -> str:
        """What `Change.released` stands for."""
        return "The run that crashed." if self.request.until else "The times that are held for another account."

    @property
    def description(self) -> str:
        """Sums up what is affected, in words that are true before and after the change."""
        effect, request = self.effect, self.request
        sentences = []
        if effect.steps:
            states = tally(Counter(step.state.value for step in effect.steps))
            sentences.append(f"{counted(len(effect.steps), 'unfinished step')} ({states}).")
        if effect.behind:
            count = counted(sum(behind.count for behind in effect.behind), "later step")
            period = range_text(min(each.first for each in effect.behind), max(each.last for each in effect.behind))
            sentences.append(f"{count} waiting behind, {period}.")
        if request.until and effect.first:
            where = f" in partition {request.partition}" if request.partition else ""
            period = f"from {time_text(effect.first)} to {time_text(request.until)}"
            sentences.append(f"Every time {period} that has not run{where}.")
        if effect.released:
            sentences.append(self.release)

        if request.action == "retry":
            sentences.append("The app starts on them within five minutes, unless the timer is disabled.")
        elif request.until and self.progress.next and not request.partition:
            sentences.append(f"The timer continues with {time_text(self.progress.next)}.")
        return " ".join(sentences)

    def _items(self) -> Iterator[Item]:
        effect, request = self.effect, self.request
        for step in effect.steps:
            yield Item(Times(self.name, step.partition, step.due, step.due), self._detail_of(step), step)
        for behind in effect.behind:
            times = Times(self.name, behind.partition, behind.first, behind.last)
            yield Item(times, f"{counted(behind.count, 'later step')}, waiting behind an unfinished one.")
        if request.until and effect.first:
            partition = request.partition if self.has_partitions else ""
            where = ", in all partitions" if partition is None else ""
            yield Item(Times(self.name, partition, effect.first, request.until), f"Every time that has not run{where}.")

    def _detail_of(self, step: Step) -> str:
        sentences = [f"{step.state.capitalize()}{f': {cause_text(step)}' if step.cause else '.'}"]
        if self.request.action == "skip":
            if step.message_id in self.calls.made:
                sentences.append("It has an external call that is done or in doubt.")
        elif step.message_id in self.calls.refused:
            sentences.append("This also lifts the stored refusal, so that the call is made again.")
        elif step.message_id in self.calls.undecided:
            sentences.append("It also needs your decision about its unfinished external call.")
        return " ".join(sentences)


def _subject_of(item: Item) -> Subject:
    """Each item has its own audit entry, so that a search for one partition finds no other's."""
    step = item.step
    return Subject(
        item.name,
        message_id=step.message_id if step else None,
        terms=[item.times.timer, *item.partitions],
        original={"document": step.model_dump()} if step else None,
        partitions=item.partitions,
        times=item.times,
    )
