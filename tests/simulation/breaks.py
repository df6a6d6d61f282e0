"""Deliberate breaks of the core, each with the family of plans in which the simulation has to notice it.

Most replace a method of a public class, or the store between the core and the database. Those for groups and releases
replace internal functions, because no public name has that behaviour.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import count
from typing import Any
from unittest.mock import patch

from shared.idempotency import (
    Body,
    CompletedMarkers,
    Conflict,
    Create,
    DeduplicationKey,
    Delete,
    Document,
    Doubtful,
    Effect,
    EntityAsMarker,
    Fingerprint,
    InboxMarker,
    Marker,
    Operation,
    Origin,
    Outgoing,
    Processed,
    Refused,
    Rejection,
    Replace,
    TransientFailure,
    UnitOfWork,
    Unsent,
    Upsert,
)
from shared.idempotency.documents.merging import merge
from shared.idempotency.outbox.stored_messages import ready_to_commit
from shared.idempotency.processing import commit, turns
from shared.idempotency.processing.commit import Committer
from shared.idempotency.processing.handler_run import Committed
from shared.idempotency.retries import loop, policy
from shared.idempotency.retries.delivery_state import DeliveryState
from shared.idempotency.retries.policy import Action, decide
from shared.relay.relay import OutboxRelay
from shared.testing.fakes.loop import Loop

from .database import MARKER
from .outbox import Relay
from .process import CALL, Process

type Change = Callable[[Operation], Operation]


@dataclass(frozen=True, slots=True)
class Break:
    """One way to break the core."""

    family: str
    of: object
    """What is broken,"""
    method: str
    """where,"""
    by: Any
    """and by what instead."""
    seed: int = 1
    """With which it is found soon."""


@contextmanager
def broken(name: str) -> Iterator[None]:
    """While the core is broken in this way."""
    each = BREAKS[name]
    with patch.object(each.of, each.method, each.by):
        yield


_commit, _read = Process.commit, Process.read
_recall = CompletedMarkers.recall
_beside, _within = InboxMarker.with_marker, EntityAsMarker.with_marker
_from_json = Marker.from_json
_send, _relay = Relay.send, OutboxRelay.relay
_begin, _read_unsent = UnitOfWork.begin, Unsent.read
_charge = Process.charge
_RUNS = count()
_VERSION = "version-"


def _is_marker(operation: Operation) -> bool:
    return not isinstance(operation, Delete) and MARKER in operation.body


def _committing(change: Change) -> Any:
    """A commit whose operations are changed on their way."""

    async def commit(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
        return await _commit(self, partition, [change(each) for each in operations])

    return commit


async def _commit_some(
    self: Process, partition: str, operations: Sequence[Operation], some: Sequence[Operation]
) -> Sequence[str]:
    """A commit that leaves operations out and answers as if it had not."""
    etags = dict(zip((each.id for each in some), await _commit(self, partition, some), strict=True))
    return [etags.get(each.id, "") for each in operations]


def _unmarked(self: Any, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
    return list(staged) or _beside(self, marker_id, marker, staged)


def _unmarked_entity(self: Any, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
    _within(self, marker_id, marker, staged)
    return sorted(staged, key=lambda each: each.id != marker_id)


def _for_ever(self: Any, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
    first, *rest = _beside(self, marker_id, marker, staged)
    return [replace(first, ttl=None), *rest]  # type: ignore[call-arg]


async def _conflict_is_new(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    try:
        return await _commit(self, partition, operations)
    except Conflict as conflict:
        if conflict.index or len(operations) == 1:
            raise
        return await _commit_some(self, partition, operations, operations[1:])


async def _doubt_is_success(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    with suppress(Doubtful):
        return await _commit(self, partition, operations)
    return [""] * len(operations)


async def _throttling_is_refusal(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    try:
        return await _commit(self, partition, operations)
    except TransientFailure as failure:
        raise Refused("too busy") from failure


async def _marker_first(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    markers = [each for each in operations if _is_marker(each)]
    etags = await _commit(self, partition, markers)
    rest = operations[len(markers) :]
    return [*etags, *(await _commit(self, partition, rest))] if rest else etags


async def _one_partition(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    return await _commit(self, str(CALL.get().deliveries[0].partition_key), operations)


async def _any_partition(self: Process, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
    found = await _read(self, partition, id, bookmark=bookmark)
    return found or await _read(self, "q" if partition == "p" else "p", id)


async def _without_bookmark(self: Process, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
    return await _read(self, partition, id)


async def _unconfirmed(self: Process, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
    found = await _read(self, partition, id, bookmark=bookmark)
    return None if found and MARKER in found.body and CALL.get().refused_at else found


async def _remember_early(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    for each in operations:
        if self._cache and _is_marker(each):
            self._cache.remember(partition, Marker.from_json(each.body[MARKER]))  # type: ignore[union-attr]
    return await _commit(self, partition, operations)


async def _came_and_went(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    gone = {each.id for each in operations if isinstance(each, Delete) and each.etag is None}
    return await _commit_some(self, partition, operations, [each for each in operations if each.id not in gone])


def _delete_unchecked(operation: Operation) -> Operation:
    if isinstance(operation, Replace) and "tombstone" in operation.body.get(MARKER, {}):
        return Upsert(operation.id, operation.body)
    return replace(operation, etag=None) if isinstance(operation, Delete) else operation


def _replace_unchecked(operation: Operation) -> Operation:
    return Upsert(operation.id, operation.body) if isinstance(operation, Replace) else operation


def _create_unchecked(operation: Operation) -> Operation:
    is_business = isinstance(operation, Create) and not _is_marker(operation)
    return Upsert(operation.id, operation.body) if is_business else operation  # type: ignore[union-attr]


def _marker_unchecked(operation: Operation) -> Operation:
    return Upsert(operation.id, operation.body) if _is_marker(operation) else operation  # type: ignore[union-attr]


def _marker_dropped(operation: Operation) -> Operation:
    if isinstance(operation, Replace):
        return replace(operation, body={name: value for name, value in operation.body.items() if name != MARKER})
    return operation


class _Everything(str):
    """Equal to any text."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return True


def _read_as(attempt_id: str) -> Any:
    """Markers read from the store with another attempt id."""
    return lambda stored: replace(_from_json(stored), attempt_id=attempt_id)


async def _committed_without_messages(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    some = [each for each in operations if not each.id.startswith("outbox-")]
    return await _commit_some(self, partition, operations, some)


async def _unsent_taken_for_sent(self: Relay, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
    with suppress(TransientFailure):
        return await _send(self, messages)
    return messages


async def _all_taken_for_sent(self: Relay, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
    await _send(self, messages)
    return messages


def _begun_anew(self: UnitOfWork, origin: Origin) -> None:
    """With a key that changes from one run of a handler to the next."""
    _begin(self, replace(origin, key=DeduplicationKey.of("any", "any", next(_RUNS))))


def _without_place(body: Body, *, partition: str, etag: str) -> Unsent | None:
    found = _read_unsent(body, partition=partition, etag=etag)
    return found and replace(found, sequence=0)


async def _passed_unsent(self: OutboxRelay, entries: Sequence[Unsent], *, repeated: bool = False) -> None:
    with suppress(TransientFailure):
        await _relay(self, entries, repeated=repeated, retry_budget=0.0)


def _claim_unchecked(operation: Operation) -> Operation:
    return _replace_unchecked(operation) if _is_marker(operation) else operation


def _reading_markers(change: Callable[[dict[str, Any]], None]) -> Any:
    """A read that finds claims other than they are."""

    async def read(self: Process, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
        found = await _read(self, partition, id, bookmark=bookmark)
        if found and "claim" in found.body.get(MARKER, {}):
            change(found.body[MARKER])
        return found

    return read


def _expired(marker: dict[str, Any]) -> None:
    marker["claim"]["until"] = datetime(2000, 1, 1, tzinfo=UTC).isoformat()


def _without_results(marker: dict[str, Any]) -> None:
    for effect in marker["effects"].values():
        effect.pop("result", None)


async def _charge_anew(self: Process, key: str, order: str) -> str:
    attempt = CALL.get().copies[0].attempt
    return await _charge(self, key if attempt == 1 else f"{key} {attempt}", order)


async def _not_asked(self: Process, key: str) -> None:
    """As if nothing had been done."""


def _version_unchecked(operation: Operation) -> Operation:
    return _replace_unchecked(operation) if operation.id.startswith(_VERSION) else operation


def _state_unchecked(operation: Operation) -> Operation:
    return _replace_unchecked(operation) if operation.id == "state" else operation


async def _version_ignored(self: Process, partition: str, id: str, *, bookmark: str | None = None) -> Document | None:
    found = await _read(self, partition, id, bookmark=bookmark)
    if found and id.startswith(_VERSION):
        found.body["version"] = 0
    return found


async def _version_left_out(self: Process, partition: str, operations: Sequence[Operation]) -> Sequence[str]:
    some = [each for each in operations if not each.id.startswith(_VERSION)]
    return await _commit_some(self, partition, operations, some)


def _recall_by_digest(self: CompletedMarkers, partition: str, key: str, now: datetime) -> Marker | None:
    return _recall(self, partition, key, now) or _recall(self, "q" if partition == "p" else "p", key, now)


def _recall_for_ever(self: CompletedMarkers, partition: str, key: str, now: datetime) -> Marker | None:
    return _recall(self, partition, key, datetime(2000, 1, 1, tzinfo=UTC))


_add, _commit_group, _commit_in_order = Committer.add, Committer.commit, Committer._commit_in_order
_use_turn, _result = turns._Queue.use_turn, DeliveryState.result


def _is_committed(unit: Any) -> bool:
    return isinstance(unit.result, Committed)


async def _later_units_committed(self: Committer[Any], units: list[Any]) -> None:
    await _commit_in_order(self, units)
    failed = next((unit for unit in units if not _is_committed(unit)), None)
    await _commit_in_order(
        self, [unit for unit in units if failed and unit.reads is not failed.reads and not _is_committed(unit)]
    )


async def _later_failures_kept(self: Committer[Any]) -> None:
    failures = [(unit, unit.failure) for unit in self._units if unit.failure]
    await _commit_group(self)
    for unit, failure in failures:
        unit.result = failure


async def _failed_group_forgotten(self: Committer[Any]) -> None:
    self._is_broken = False
    await _commit_group(self)


def _merged_without_etag(earlier: Sequence[Operation], later: Sequence[Operation]) -> list[Operation] | None:
    merged = merge(earlier, later)
    return merged and [_replace_unchecked(each) for each in merged]


def _merged_with_last_etag(earlier: Sequence[Operation], later: Sequence[Operation]) -> list[Operation] | None:
    return list(later) if isinstance(later[-1], Replace) else merge(earlier, later)


def _merged_with_last_condition(earlier: Sequence[Operation], later: Sequence[Operation]) -> list[Operation] | None:
    return list(later) if isinstance(later[-1], Upsert) else merge(earlier, later)


def _rejected_at_once(self: Committer[Any], unit: Any) -> None:
    if self.documents and isinstance(unit.failure, Rejection):
        unit.message.state.fail(unit.failure)
    _add(self, unit)


async def _cancels_the_commit(self: Any, *arguments: Any) -> Any:
    try:
        return await _use_turn(self, *arguments)
    except asyncio.CancelledError:
        if self._committing:
            self._committing.cancel()
        raise


def _timer_that_never_fires(self: Loop, *_: Any) -> Any:
    return self.call_soon(lambda: None)


def _numbered_within_units(operations: Sequence[Operation], *arguments: Any) -> list[Operation]:
    return [
        replace(new, body={**new.body, "sequence": old.body["sequence"]}) if new is not old else new
        for old, new in zip(operations, ready_to_commit(operations, *arguments), strict=True)
    ]


def _release_acknowledged(self: DeliveryState) -> Any:
    return Processed(None) if self.is_released else _result(self)


def _released_on_last_delivery(failing: policy.Situation, holding: policy.Holding) -> Action:
    queue = failing.busy_queue
    is_last = queue and failing.deliveries == queue.max_deliveries
    return decide(replace(failing, deliveries=failing.deliveries - 1) if is_last else failing, holding)


BREAKS = {
    "a commit without its marker": Break("inbox", InboxMarker, "with_marker", _unmarked),
    "an entity without its marker": Break("entity", EntityAsMarker, "with_marker", _unmarked_entity),
    "a marker that overwrites another": Break("inbox", Process, "commit", _committing(_marker_unchecked)),
    "a marker that never expires": Break("windows", InboxMarker, "with_marker", _for_ever),
    "a marker lost when its entity changes": Break("entity", Process, "commit", _committing(_marker_dropped)),
    "the marker first and the work after it": Break("batches", Process, "commit", _marker_first),
    "a conflict on the marker taken as new": Break("inbox", Process, "commit", _conflict_is_new),
    "a doubtful commit taken as done": Break("batches", Process, "commit", _doubt_is_success),
    "throttling taken for a refusal": Break("inbox", Process, "commit", _throttling_is_refusal),
    "one partition for all of a batch": Break("batches", Process, "commit", _one_partition, seed=29),
    "reads that do not tell partitions apart": Break("consumers", Process, "read", _any_partition),
    "markers remembered by digest alone": Break("consumers", CompletedMarkers, "recall", _recall_by_digest),
    "markers remembered before they are committed": Break("inbox", Process, "commit", _remember_early),
    "markers remembered beyond their window": Break("windows", CompletedMarkers, "recall", _recall_for_ever),
    "contents not compared": Break("entity", Fingerprint, "__eq__", lambda self, other: True),
    "every marker taken for our own": Break("batches", Marker, "from_json", _read_as(_Everything())),
    "our own marker taken for another's": Break("inbox", Marker, "from_json", _read_as("nobody")),
    "a refusal that is not confirmed": Break("inbox", Process, "read", _unconfirmed),
    "bookmarks not passed on": Break("inbox", Process, "read", _without_bookmark, seed=3),
    "a delete that does not check what it deletes": Break(
        "entity", Process, "commit", _committing(_delete_unchecked), seed=1
    ),
    "a delete without a look at what was created": Break("inbox", Process, "commit", _came_and_went),
    "a replace that does not check what it replaces": Break(
        "inbox", Process, "commit", _committing(_replace_unchecked), seed=8
    ),
    "messages left out of the commit": Break("outbox", Process, "commit", _committed_without_messages),
    "a message marked although its sending failed": Break("outbox", Relay, "send", _unsent_taken_for_sent, seed=3),
    "a message marked that was too many for the request": Break("outbox", Relay, "send", _all_taken_for_sent),
    "message ids made anew at each run": Break("outbox", UnitOfWork, "begin", _begun_anew),
    "messages of a commit sent in any order": Break("outbox", Unsent, "read", _without_place),
    "a page passed although it failed": Break("outbox", OutboxRelay, "relay", _passed_unsent),
    "a claim that does not check what it replaces": Break("effects", Process, "commit", _committing(_claim_unchecked)),
    "a claim taken over while it is live": Break("effects", Process, "read", _reading_markers(_expired), seed=2),
    "a charge repeated without asking": Break("effects", Process, "look_up", _not_asked, seed=5),
    "a charge repeated although keys are ignored": Break("effects", Effect, "is_honoured", lambda *_: True),
    "a charge with another key at each attempt": Break("effects", Process, "charge", _charge_anew),
    "what an effect has answered forgotten": Break("effects", Process, "read", _reading_markers(_without_results)),
    "the stored version ignored": Break("order", Process, "read", _version_ignored),
    "a version that does not check what it replaces": Break(
        "order", Process, "commit", _committing(_version_unchecked)
    ),
    "a version left out of the commit": Break("order", Process, "commit", _version_left_out),
    "a state that does not check what it replaces": Break("order", Process, "commit", _committing(_state_unchecked)),
    "a create that does not check": Break("inbox", Process, "commit", _committing(_create_unchecked)),
    "later units committed after an earlier one fails": Break(
        "turns", Committer, "_commit_in_order", _later_units_committed
    ),
    "later failures kept after an earlier unit fails": Break(
        "turns", Committer, "commit", _later_failures_kept, seed=4
    ),
    "a lost turn committed after its group fails": Break("turns", Committer, "commit", _failed_group_forgotten, seed=7),
    "writes merged without an ETag": Break("turns", commit, "merge", _merged_without_etag),
    "writes merged under the last ETag": Break("turns", commit, "merge", _merged_with_last_etag),
    "a condition lost in a merge with an upsert": Break("turns", commit, "merge", _merged_with_last_condition, seed=9),
    "a rejection final before earlier writes commit": Break("turns", Committer, "add", _rejected_at_once, seed=5),
    "a member that cancels the shared commit": Break("turns", turns._Queue, "use_turn", _cancels_the_commit, seed=2),
    "a handler that never loses its turn": Break("turns", Loop, "call_later", _timer_that_never_fires),
    "messages numbered within each unit": Break("turns", commit, "ready_to_commit", _numbered_within_units),
    "a released message acknowledged": Break("releases", DeliveryState, "result", _release_acknowledged),
    "a release on the last delivery": Break("releases", loop, "decide", _released_on_last_delivery, seed=8),
    "a release during an outage": Break("releases", TransientFailure, "is_outage", False),
}
