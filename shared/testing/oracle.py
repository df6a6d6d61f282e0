"""Checks that the result of a test run equals that of some serial order: each message processed once, one at a time.

A handler works in one partition, so the order of messages in different partitions does not matter. Each group of
messages that share a partition is therefore compared on its own, which keeps the number of serial orders small.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, islice

from ..idempotency import Duplicate, Processed, Reason, Rejected
from .calls import Partition
from .choices import Choices
from .comparison import Facts, differences, document_fact, message_fact
from .execution import Execution, Job
from .report import Violation
from .sandbox import Sandbox

_MAX_ORDERS = 720
"""The maximum number of message orderings to replay when looking for one that gives the same result as a test run.

The limit applies to each group of messages that share a partition. It covers every ordering of six messages.
"""

_IGNORE = 'If a field is a generated id or a timestamp, pass ignore=["field"].'
_NOT_REPEATABLE = (
    "The handler depends on something other than the message and the unit of work: a global variable, a cache, "
    f"the clock or a random value. Keep state in documents. {_IGNORE}"
)
_RACE = (
    "A handler probably decided on a document that it read but did not write, and another message changed it "
    "(write skew). Read it with work.get(id, for_update=True); to guard a query, also write one shared document. "
    f"Otherwise look for a variable that deliveries share. {_IGNORE}"
)
_RERUN = (
    "A handler can run several times for one message, and its calls can fail. Keep state in documents, and do not "
    f"catch TransientFailure or Exception around work.get or work.effect. {_IGNORE}"
)
_UNACCOUNTED = (
    "The external call happened, but the handler then refused the message, or ran again and took another branch. "
    "Commit the decision first and make the call in a subscriber, or compensate and return a result."
)
_NOT_REVERSED = (
    "The handler ran again, found the call with work.completed_effect, and committed without reversing it. "
    "Make the compensating call, such as a refund, with work.effect on that branch."
)
_DOUBLED = "The name and key of an effect must be the same each time the handler runs. Derive them from the message."


@dataclass(slots=True)
class _Group:
    partitions: set[Partition]
    jobs: list[Job]


@dataclass(frozen=True, slots=True)
class _Result:
    facts: Facts
    steps: Mapping[str, set[str]]
    """The external calls made for each message, by the message's label.

    They may differ between correct runs: after a race, a handler may make an extra call and then reverse it.
    """


class Oracle:
    """Checks a concurrent run by replaying its messages sequentially, in different orders, until the results match.

    The result of each order is cached.
    """

    def __init__(self, sandbox: Sandbox, ignore: Collection[str]) -> None:
        self.runs = 0
        self._sandbox = sandbox
        self._ignore = ignore
        self._results: dict[Hashable, _Result | None] = {}

    def check(self, execution: Execution, *, undisturbed: bool) -> None:
        """Check the simulated run that has just finished. Raises `Violation` if its result is wrong."""
        self._check_effects(execution.jobs)
        # Read all results first, because replaying the messages resets the in-memory stores.
        observed = [(group, self._result(group.jobs, group.partitions)) for group in _groups(execution.jobs)]
        for group, actual in observed:
            if (details := self._mismatch(group, actual)) is None:
                continue
            if undisturbed:
                raise Violation("The same messages give different results in two runs.", details, _NOT_REPEATABLE)
            advice = _RERUN if execution.faults else _RACE
            raise Violation("The result matches no serial order of the messages.", details, advice)

    def _check_effects(self, jobs: Sequence[Job]) -> None:
        for job in jobs:
            performed = self._sandbox.effects.performed_by(job.deliveries)
            if not performed:
                continue
            names = ", ".join(repr(call.step) for call in performed)
            if len({call.idempotency_key for call in performed}) < len(performed):
                raise Violation("An effect is doubled.", [f"{job.label} performed {names}."], _DOUBLED)
            committed = any(isinstance(each, Processed | Duplicate) for each in job.outcomes)
            listed = any(isinstance(each, Rejected) and each.reason is Reason.UNACCOUNTED for each in job.outcomes)
            if listed or not committed:
                advice = f"{_UNACCOUNTED} {_DOUBLED}" if len(performed) > 1 else _UNACCOUNTED
                detail = f"{job.label} performed {names}, but never committed."
                raise Violation("An effect is unaccounted for.", [detail], advice)

    def _mismatch(self, group: _Group, actual: _Result) -> list[str] | None:
        """Return None if processing the messages sequentially, in some order, gives the `actual` result.

        Otherwise, return the differences between `actual` and the most similar sequential result.

        Raises `Violation` if the documents and messages match, but the actual run made an external call that the
        sequential run did not make, and did not undo it.
        """
        tried: dict[tuple[Job, ...], _Result | None] = {}
        unreversed: list[str] = []
        for order in islice(_orders([job for job in group.jobs if not _is_blocked(job)]), _MAX_ORDERS):
            serial = tried[order] = self._serial(order, group.partitions)
            if serial and serial.facts == actual.facts:
                unreversed = list(_unreversed(order, actual, serial))
                if not unreversed:
                    return None
        if unreversed:
            raise Violation("An effect is unaccounted for.", unreversed, _NOT_REVERSED)
        found = {order: differences(actual.facts, serial.facts) for order, serial in tried.items() if serial}
        if not found:
            return ["Processed again one at a time, the messages failed in every order."]
        closest = min(found, key=lambda order: len(found[order]))
        among = f", the closest of {len(tried)} orders tried" if len(tried) > 1 else ""
        return [
            *found[closest],
            f"Expected values are from processing {' then '.join(job.label for job in closest)}{among}.",
        ]

    def _serial(self, order: Sequence[Job], partitions: set[Partition]) -> _Result | None:
        """Return the result of processing the messages sequentially in this order, or None if that fails."""
        jobs = tuple((job.label, None if _parent(job, order) else job.envelope.identity) for job in order)
        key = (jobs, frozenset(partitions))
        if key not in self._results:
            self._results[key] = self._replay(order, partitions)
        return self._results[key]

    def _replay(self, order: Sequence[Job], partitions: set[Partition]) -> _Result | None:
        self.runs += 1
        self._sandbox.reset()
        execution = Execution(self._sandbox, Choices(), route=False)
        replayed: dict[Job, Job] = {}
        for job in order:
            envelope = job.envelope
            # If another handler published this message, use the copy that it published during this replay, which may
            # contain different generated ids than the original.
            if (parent := _parent(job, order)) and job.index < len(published := replayed[parent].published):
                envelope = replace(envelope, input=published[job.index].as_input())
            replayed[job] = Job(job.label, envelope)
            try:
                execution.run([replayed[job]])
            except Violation:
                return None
        return self._result(execution.jobs, partitions.union(*(job.partitions for job in execution.jobs)))

    def _result(self, jobs: Sequence[Job], partitions: set[Partition]) -> _Result:
        facts = Counter(
            document_fact(container, partition, document, self._ignore)
            for container, store in self._sandbox.stores.items()
            for partition in store.partitions
            if _overlap({(container, partition)}, partitions)
            for document in store.documents(partition)
        )
        for job in jobs:
            facts.update(message_fact(message, self._ignore) for message in job.published)
        performed_by = self._sandbox.effects.performed_by
        return _Result(facts, {job.label: {call.step for call in performed_by(job.deliveries)} for job in jobs})


def _unreversed(jobs: Sequence[Job], actual: _Result, serial: _Result) -> Iterator[str]:
    """Yield an error message for each external call, such as a payment, that the handler should have undone.

    This applies when an earlier attempt made a call that the one-at-a-time run (`serial`) did not need. The call is
    reported if the handler later found it with `work.completed_effect`, but made no further call to undo it.
    """
    for job in jobs:
        extra = actual.steps[job.label] - serial.steps[job.label]
        if not any(extra & each.compensating_steps for each in job.deliveries):
            for step in sorted({step for each in job.deliveries for step in extra & each.skipped_steps}):
                yield f"{job.label} performed {step!r}, but neither used nor reversed it."


def _is_blocked(job: Job) -> bool:
    """Return whether the message was never handled because an earlier, rejected message blocked its session."""
    return not any(each.reached_handler for each in job.deliveries) and any(
        isinstance(each, Rejected) and each.reason is Reason.BLOCKED for each in job.outcomes
    )


def _parent(job: Job, among: Collection[Job]) -> Job | None:
    return job.ancestors[0] if job.ancestors and job.ancestors[0] in among else None


def _orders(jobs: Sequence[Job]) -> Iterator[tuple[Job, ...]]:
    """Yield the possible orderings of the messages, starting with those most likely to reproduce the actual result.

    The order of the actual commits comes first, then that order with one message moved, and then all the others.
    """
    likely = sorted(jobs, key=lambda job: job.decided_at)
    rests = ((job, [each for each in likely if each is not job]) for job in likely)
    moved = ((*rest[:to], job, *rest[to:]) for job, rest in rests for to in range(len(likely)))
    nearby = (next(_causal_orders(order)) for order in chain([likely], moved))
    seen = set()
    for order in chain(nearby, _causal_orders(likely)):
        if order not in seen:
            seen.add(order)
            yield order


def _causal_orders(jobs: Sequence[Job]) -> Iterator[tuple[Job, ...]]:
    """Yield every ordering in which each message follows the one that caused it. Those closest to `jobs` come first."""
    if not jobs:
        yield ()
    for first in jobs:
        if not _parent(first, jobs):
            for rest in _causal_orders([each for each in jobs if each is not first]):
                yield first, *rest


def _groups(jobs: Sequence[Job]) -> list[_Group]:
    """Group the messages whose handlers access the same partition.

    Handlers can publish messages that lead from partition A to partition B and back to A. B then joins A's group.
    """
    groups: list[_Group] = []
    for job in jobs:
        partitions = job.partitions
        for distance, ancestor in enumerate(job.ancestors):
            if _overlap(ancestor.partitions, job.partitions):
                partitions = partitions.union(*(each.partitions for each in job.ancestors[:distance]))
        merged = _Group(partitions, [job])
        for group in [each for each in groups if _overlap(each.partitions, partitions)]:
            groups.remove(group)
            merged = _Group(group.partitions | merged.partitions, group.jobs + merged.jobs)
        groups.append(merged)
    return groups


def _overlap(one: set[Partition], other: set[Partition]) -> bool:
    return any(a[0] == b[0] and (a[1] == b[1] or None in (a[1], b[1])) for a in one for b in other)
