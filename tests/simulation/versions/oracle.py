"""Requires a reason for each message that is not applied."""

from collections import defaultdict
from itertools import pairwise

from shared.idempotency import Reason, Rejected, Stale

from ..generated.oracle import Violation

REMEMBERED_VERSIONS = 32
"""The manual says that a strict version is compared only with this many."""


class Oracle:
    def __init__(self, scenario):
        self.applied = defaultdict(list)
        """Each entity's committed changes, in order."""
        self.reached = set()
        self._scenario = scenario
        self._ended = set()
        self._rejected_entities = set()

    def note_outcome(self, number, outcome):
        change = self._scenario.changes[number]
        self._ended.add(number)

        if isinstance(outcome, Stale):
            reason = self._why_stale(change)
        elif isinstance(outcome, Rejected) and not outcome.leaves_gap:
            reason = self._why_too_old(change)
        elif isinstance(outcome, Rejected):
            reason = self._why_rejected(change, outcome.reason)
            self._rejected_entities.add(change.entity)
        else:
            reason = change in self.applied[change.entity] and "applied"

        if not reason:
            versions = [applied.version for applied in self.applied[change.entity]]
            raise Violation(f"{change} ended as {outcome} without a reason. The applied versions are {versions}.")
        self.reached.add(reason)

    def _why_stale(self, change):
        applied = self.applied[change.entity]
        newer = [other for other in applied if other.version > change.version]

        if change in applied:
            return "copy"
        return bool(newer) and self._scenario.mode != "strict" and "higher version"

    def _why_too_old(self, change):
        newer = [other for other in self.applied[change.entity] if other.version > change.version]
        is_beyond_limit = self._twin_of(change) and len(newer) >= REMEMBERED_VERSIONS
        return self._scenario.mode == "strict" and is_beyond_limit and "too old"

    def _why_rejected(self, change, reason):
        scenario = self._scenario
        versions = [applied.version for applied in self.applied[change.entity]]
        is_strict = scenario.mode == "strict"

        match reason:
            case Reason.FINGERPRINT_MISMATCH:
                twin = self._twin_of(change)
                is_overtaken = change.version < max(versions, default=0)
                return twin and twin != change and ("overtaken tie" if is_overtaken else "reused version")
            case Reason.REFUSED:
                return is_strict and change.version == 0 and versions[:1] == [1] and "late zero"
            case Reason.FAILED:
                # A queue delivers a late predecessor while its successor waits. Sessions and hubs do not.
                causes = {"missing"} if scenario.trigger == "queue" else {"missing", "late", "swapped"}
                is_early = change.version > max(versions, default=0) + 1
                return is_strict and is_early and causes & scenario.oddities and "gap"
            case Reason.BLOCKED:
                return scenario.trigger == "sessions" and change.entity in self._rejected_entities and "blocked"
        return None

    def _twin_of(self, change):
        return next((other for other in self.applied[change.entity] if other.version == change.version), None)

    def check_end(self):
        scenario = self._scenario
        if unfinished := set(range(len(scenario.changes))) - self._ended:
            raise Violation(f"The messages {sorted(unfinished)} have no outcome.")

        for entity, applied in self.applied.items():
            self._check_order(entity, [change.version for change in applied])

    def _check_order(self, entity, versions):
        steps = {later - earlier for earlier, later in pairwise(versions)}
        if any(step < 1 for step in steps):
            raise Violation(f"{entity} was changed twice or out of order: {versions}")

        has_skipped = steps - {1} or min(versions, default=1) > 1
        if self._scenario.mode == "strict" and has_skipped:
            raise Violation(f"{entity} skipped a strict version: {versions}")
