"""What must hold in every schedule: one effect a message, no outcome that the store contradicts, an end for all."""

from asyncio import CancelledError
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass
from typing import Any

from shared.idempotency import (
    Busy,
    Create,
    Delete,
    DeliveryEnded,
    Duplicate,
    Holding,
    Marker,
    Operation,
    Processed,
    Reason,
    Rejected,
    Stale,
    TransientFailure,
)
from shared.idempotency.errors import Released

from .broker import Copy
from .database import MARKER, Commit, Database, Outage, Snapshot
from .plan import LOCK, Consumer, Plan, Provider
from .process import Call
from .steps import FAILING, REFUSING, redo

_TOMBSTONE = "tombstone"
_LONGEST = Holding().longest.total_seconds()


class Violation(AssertionError):
    """Something that must hold does not."""


@dataclass(frozen=True, slots=True)
class Proof:
    """A marker that was committed."""

    marker: Marker
    call: int
    """The number of the call whose handler produced it."""
    window: int
    """In which retention window."""


type Identity = tuple[str, str]
"""A partition and the digest of a key: what makes two deliveries the same message."""


class Oracle:
    """Sees every commit and every end, and says what does not fit."""

    def __init__(
        self, plan: Plan, database: Database, told: Counter[str], declined: Set[str], overtaken: Callable[[Copy], bool]
    ) -> None:
        """`declined`: tags of messages for which a provider will not charge. `overtaken`: whether a message need not
        have an effect any more."""
        self._overtaken = overtaken
        self._declined = declined
        self._claims: defaultdict[Identity, set[str]] = defaultdict(set)
        """The contents with which a message was ever claimed."""
        self._called: set[Identity] = set()
        """Messages whose claim has recorded a completed call."""
        self._plan = plan
        self._database = database
        self._told = told
        self._window = 0
        self._proofs: defaultdict[Identity, list[Proof]] = defaultdict(list)
        self._writers: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """By partition and document: the tags of those who ever wrote it."""
        self._states: defaultdict[str, list[dict[str, list[str]]]] = defaultdict(lambda: [{}])
        """The tags of each partition's documents after each message, also in the middle of a commit."""
        self._first_states: dict[Call, dict[str, int]] = {}
        """The position of each partition's current state when a call started."""
        self._known = {
            (message.partition, message.digest(consumer.name), message.fingerprint): message.tag(consumer.name)
            for consumer in plan.consumers
            for message in plan.sends
        }

    def window_closed(self) -> None:
        """Every marker has expired by now."""
        self._window += 1

    def started(self, call: Call) -> None:
        self._first_states[call] = {partition: len(states) - 1 for partition, states in self._states.items()}

    def runs(self, call: Call, copy: Copy) -> None:
        """Count the runs that are repeated because they read writes that were never committed."""
        self._told["unit: discarded"] += not self._has_read_committed(call, copy)

    def _has_read_committed(self, call: Call, copy: Copy, *, recent: bool = False) -> bool:
        """Return whether all that the last run read was committed. If `recent`, it was current during the call."""
        partition = copy.message.partition
        states = self._states[partition][self._first_states[call].get(partition, 0) if recent else 0 :]
        return all(any(state.get(id) == tags for state in states) for id, tags in call.read.get(copy, {}).items())

    # After every commit

    def committed(self, call: Call, commit: Commit) -> None:
        """The markers of a commit account for everything that it changed."""
        for marker in _markers(commit):
            if marker.claim:
                self._claims[commit.partition, marker.key].add(str(marker.fingerprint))
                if any(record.done for record in marker.effects.values()):
                    self._called.add((commit.partition, marker.key))
        tags = _tags(commit.before)
        for marker in new_markers(commit):
            self._marked(call, commit.partition, marker)
            result: Any = marker.result
            for verb, id, seen in result["did"]:
                self._told[f"did: {verb}"] += 1
                if verb not in ("look", "guard"):
                    self._writers[commit.partition, id].add(result["tag"])
                if verb == "look" and not any(state.get(id) == seen for state in self._states[commit.partition]):
                    raise Violation(f"{result['tag']} saw {seen} in {id}, which was never committed")
            if wrong := redo(tags, result["tag"], result["did"]):
                raise Violation(f"an update is lost: {wrong}")
            self._states[commit.partition].append(dict(tags))
        if _tags(commit.after) != tags:
            raise Violation(f"a commit left {_tags(commit.after)}, and its markers account for {tags}")
        self._markers_stay(commit)

    def _marked(self, call: Call, partition: str, marker: Marker) -> None:
        identity = partition, marker.key
        tag = self._known.get((*identity, str(marker.fingerprint)))
        if tag is None or tag != marker.result["tag"]:  # type: ignore[index,call-overload]
            raise Violation(f"a marker of {tag} speaks of {marker.result}")
        if len(self._proofs[identity]) > self._proofs_gone(call.consumer):
            raise Violation(f"{tag} has had its effect twice")
        self._proofs[identity].append(Proof(marker, marker.result["call"], self._window))

    def _proofs_gone(self, consumer: Consumer) -> int:
        """How often the guarantee for a message has ended. An entity's tombstone outlives every run."""
        return 0 if consumer.entities else self._window

    def _markers_stay(self, commit: Commit) -> None:
        """An entity's marker stays, even when a handler deletes the entity."""
        for id, kept in commit.before.items():
            stored = marker_in(kept.document.body)
            if is_proof(stored) and (kept.expires is None or _TOMBSTONE in stored):
                after = commit.after.get(id)
                if after is None or not _is_same(marker_in(after.document.body), stored):
                    raise Violation(f"{id} has lost its marker")

    # After every call

    def ended(self, call: Call) -> None:
        """Every end of a call agrees with the store."""
        if len(call.ends) != len(call.copies):
            raise Violation(f"{len(call.ends)} of {len(call.copies)} ends were told")
        if not call.error and list(call.outcomes) != [end.outcome for _, end in sorted(call.ends.items())]:
            raise Violation(f"{call} returned {call.outcomes}, which is not what the hook was told")
        if isinstance(call.error, Released):
            self._may_be_released(call)
        elif isinstance(call.error, CancelledError):
            if not call.is_cancelled:
                raise Violation(f"{call} was ended by another call's cancellation")
        elif call.error and not any(end.error is call.error for end in call.ends.values()):
            raise Violation(f"a call ended in {call.error!r}, and none of its deliveries did") from call.error
        for position, copy in enumerate(call.copies):
            if not _waits_behind_another(call, position):
                self._agrees(call, copy, call.ends[position])

    def _may_be_released(self, call: Call) -> None:
        queue, attempt = self._plan.queue, call.deliveries[0].attempt
        if not (queue and call.was_busy and call.released):
            raise Violation(f"{call} was released without a failure on a busy queue")
        if any(isinstance(end.error, Outage) for end in call.ends.values()):
            raise Violation(f"{call} was released because of a database outage")
        is_bug = all(type(failure) is ZeroDivisionError for failure in call.released.values())
        if queue.max_deliveries - attempt < (1 if is_bug else 10):
            raise Violation(f"{call} was released on delivery {attempt} of {queue.max_deliveries}")
        self._told["released: bug" if is_bug else "released: transient failure"] += 1
        self._told["released: within the last ten deliveries"] += queue.max_deliveries - attempt < 10

    def _agrees(self, call: Call, copy: Copy, end: DeliveryEnded) -> None:
        name = _name(end)
        self._told[f"end: {name}"] += 1
        proofs = self._proofs[self._identity(copy)]
        current = [proof for proof in proofs if copy.consumer.entities or proof.window == self._window]
        same = [proof for proof in current if str(proof.marker.fingerprint) == copy.message.fingerprint]
        if name in (Reason.REFUSED, "Stale", Reason.FAILED, "ZeroDivisionError"):
            is_confirmed = self._plan.bookmarks and name in (Reason.REFUSED, "Stale")
            if not self._has_read_committed(call, copy, recent=is_confirmed):
                raise Violation(f"{copy} ended as {name} after reading {call.read[copy]}, which is not what was stored")
        match end.outcome:
            case None if isinstance(end.error, CancelledError):
                fits = call.is_cancelled
            case Processed() | Stale() if copy.consumer.latest:
                # Behind a newer one of its own call, which has failed: all of them come again.
                gives_way = isinstance(end.outcome, Stale) and call.error is not None
                fits = gives_way or self._overtaken(copy)
            case Processed(result):
                fits = any(proof.call == call.number and proof.marker.result == result for proof in same)
            case Duplicate(result, processed_at):
                found = [
                    proof
                    for proof in same
                    if (proof.marker.result, proof.marker.processed_at) == (result, processed_at)
                ]
                fits = any(proof.call != call.number or self._is_anothers(call, copy) for proof in found)
            case Rejected(Reason.FINGERPRINT_MISMATCH):
                others = self._claims[self._identity(copy)] - {copy.message.fingerprint}
                fits = len(same) < len(current) or bool(others)
            case Busy():
                fits = bool(self._claims[self._identity(copy)])
            case Rejected(Reason.FAILED, description) if "gave up after" in description:
                fits = Outage.__name__ not in description and self._has_failed_for_long(call, copy)
            case Rejected() | Stale():
                fits = self._is_justified(copy, name) and not self._had_seen_its_marker(call, copy)
            case _:
                fits = isinstance(end.error, TransientFailure) or (
                    type(end.error) is ZeroDivisionError
                    and bool(FAILING & copy.message.verbs())
                    and not self._had_seen_its_marker(call, copy)
                )
        if not fits:
            raise Violation(
                f"{copy} ended as {end.outcome or repr(end.error)}, which the store contradicts"
            ) from end.error

    def _has_failed_for_long(self, call: Call, copy: Copy) -> bool:
        """Return whether the message has been failing for `Holding.longest`, here or by its age and deliveries."""
        now, lock = call.process.monotonic(), LOCK.total_seconds()
        age = now + call.process.skew + copy.message.earlier_deliveries * lock
        if self._plan.queue and call.was_busy and min(age, (call.deliveries[0].attempt - 1) * lock) >= _LONGEST:
            return True
        return now - call.process.failing_since.get((copy.consumer, copy.message), now) >= _LONGEST

    def _is_anothers(self, call: Call, copy: Copy) -> bool:
        """Whether another delivery of the message in this call may have done the work: it says so, or does not know."""
        return any(
            isinstance(end.outcome, Processed) or isinstance(end.error, TransientFailure | CancelledError)
            for position, end in call.ends.items()
            if self._identity(call.copies[position]) == self._identity(copy)
        )

    def _is_justified(self, copy: Copy, name: str) -> bool:
        """Whether the message, as it is, may be refused like this."""
        message, verbs = copy.message, copy.message.verbs()
        match name:
            case Reason.MALFORMED:
                return message.content == 2
            case Reason.REFUSED:
                tag = message.tag(copy.consumer.name)
                return "refuse" in verbs or tag in self._declined or self._is_there(copy, REFUSING)
            case Reason.UNCERTAIN:
                # Keys do not decide a call whose repetition is refused, or that the next run does not reach.
                return self._plan.provider in (
                    Provider(honours_keys=honours, can_be_asked=False) for honours in (False, self._may_stop(copy))
                )
            case Reason.UNACCOUNTED:
                return self._identity(copy) in self._called and self._may_stop(copy)
            case "Stale":
                return self._is_there(copy, frozenset({"give_way"})) or self._overtaken(copy)
            case Reason.FAILED:
                return "fail" in verbs or self._is_there(copy, FAILING)
            case Reason.ALREADY_EXISTS:
                return any(self._was_there(copy, id) for id in message.creates(copy.consumer))
            case Reason.IDENTITY_MISMATCH:
                return self._was_there(copy, copy.consumer.entity(message.id))
        return False

    def _may_stop(self, copy: Copy) -> bool:
        """Whether the handler or the provider has a reason to end the message without a commit."""
        return any(self._is_justified(copy, each) for each in (Reason.REFUSED, "Stale", Reason.ALREADY_EXISTS))

    def _is_there(self, copy: Copy, verbs: frozenset[str]) -> bool:
        """Whether one of the verbs may have found its document."""
        return any(self._was_there(copy, id) for verb, id in copy.message.steps if verb in verbs)

    def _was_there(self, copy: Copy, id: str | None) -> bool:
        """Whether another message ever wrote a document, or this one before its proof was gone."""
        writers = self._writers[copy.message.partition, id or ""]
        if self._proofs_gone(copy.consumer):
            return bool(writers)
        return bool(writers - {copy.message.tag(copy.consumer.name)})

    def _had_seen_its_marker(self, call: Call, copy: Copy) -> bool:
        """Whether what made the handler refuse held the message's own marker already."""
        if copy not in call.refused_at:
            return False
        partition, digest = self._identity(copy)
        documents = self._database.living(partition, call.refused_at[copy]).values()
        markers = [marker_in(document.body) for document in documents]
        return any(is_proof(stored) and stored["key"] == digest for stored in markers)

    def _identity(self, copy: Copy) -> Identity:
        return copy.message.partition, copy.message.digest(copy.consumer.name)

    # At the end

    def finished(self, copies: Sequence[Copy]) -> None:
        """Nothing waits and nothing is on its way: all copies have ended, and none of them without effect or reason."""
        for copy in copies:
            if copy.outcome is None and not copy.is_exhausted:
                raise Violation(f"{copy} has no end")
            has_proof = copy.consumer.latest or self._proofs[self._identity(copy)]
            if isinstance(copy.outcome, (Processed, Duplicate)) and not has_proof:
                raise Violation(f"{copy} is lost: it ended as {copy.outcome}, and nothing was committed")
            if isinstance(copy.outcome, (Rejected, Stale)) and self._overtook(copy):
                self._told["end: refused, and done all the same"] += 1

    def _overtook(self, copy: Copy) -> bool:
        """Whether a commit of the same content took effect although this copy was refused for what its handler saw: it
        was on its way then, and nothing that it writes had changed."""
        proofs = self._proofs[self._identity(copy)]
        return any(str(proof.marker.fingerprint) == copy.message.fingerprint for proof in proofs)


def _name(end: DeliveryEnded) -> str:
    match end.outcome:
        case None:
            return type(end.error).__name__
        case Rejected(reason=reason):
            return str(reason)
        case outcome:
            return type(outcome).__name__


def _tags(snapshot: Snapshot) -> dict[str, list[str]]:
    """What handlers wrote, by document."""
    bodies = ((id, kept.document.body) for id, kept in snapshot.items())
    return {id: list(body["tags"]) for id, body in bodies if "tags" in body}


def _waits_behind_another(call: Call, position: int) -> bool:
    """Whether a delivery is given back with an earlier one of its partition, to keep their order."""
    end, partition = call.ends[position], call.copies[position].message.partition
    ahead = [call.ends[each] for each in range(position) if call.copies[each].message.partition == partition]
    is_given_back = end.outcome is None or isinstance(end.outcome, Busy)
    return is_given_back and any(each.outcome == end.outcome and each.error is end.error for each in ahead)


def marker_in(body: Any) -> Any:
    """Return a document's marker. In a latest state, that field only describes the content of its version."""
    return None if body.get("type") == "state" else body.get(MARKER)


def _is_same(one: Any, other: Any) -> bool:
    """Whether two stored markers differ at most in that the entity of one is deleted."""
    return bool(one) and one | {_TOMBSTONE: None} == other | {_TOMBSTONE: None}


def is_proof(stored: Any) -> bool:
    """Whether a document's marker says that a message is done, and not only claimed."""
    return bool(stored) and "claim" not in stored


def calls_in(operations: Sequence[Operation]) -> set[int]:
    """Return the numbers of the calls whose new markers are among the operations."""
    markers = (marker_in(each.body) for each in operations if isinstance(each, Create))
    return {stored["result"]["call"] for stored in markers if is_proof(stored)}


def new_markers(commit: Commit) -> Iterator[Marker]:
    """Proofs that the commit wrote, in the order of their deliveries."""
    return (marker for marker in _markers(commit) if marker.claim is None)


def _markers(commit: Commit) -> Iterator[Marker]:
    for operation in commit.operations:
        if not isinstance(operation, Delete) and (stored := marker_in(operation.body)):
            before = commit.before.get(operation.id)
            if isinstance(operation, Create) or before is None or not _is_same(marker_in(before.document.body), stored):
                yield Marker.from_json(stored)
