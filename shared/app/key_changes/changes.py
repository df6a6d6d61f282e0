"""Compares the consumers' keys with those recorded in topology.json, and says how to keep the recorded ones."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ...idempotency.config.routing import is_ignored
from ..declarations.declarations import SETTING_REFERENCE, ConsumerDeclaration, Declarations, Trigger, default_name
from ..declarations.shared_sources import OWN_OPTIONS
from ..errors import DeclarationError
from .code_digest import old_digest
from .records import FOR_TYPE, IGNORED_TYPES, TYPES, TYPES_FROM, WHOLE_BODY, KeyRecord, key_records

KEYS = "keys"
"""The records are inside `deployment`, which the app ignores, so an earlier release can still load the file."""
_OLD_DIGEST = re.compile(r"(function|property|validator|parse=) [0-9a-f]{8}\b")
_PROCESSED_AGAIN = "A copy of an earlier message can be processed again."
_REJECTED = "A copy of an earlier message can be rejected as a mismatch."
_VERSIONS = "An old version can overwrite a newer one."
_OTHER_CONSUMER = f"{_PROCESSED_AGAIN} Versions, sessions and unfinished external calls start afresh."
_MOVE_BACK = (
    "put each handler back on its earlier source, with its earlier name= and renamed_from=. "
    "Those options apply to all handlers of a source, so they cannot keep the keys of two consumers"
)
_KEEP_HANDLERS = "give each type a handler on this source, with its subject="
_WAITING_MESSAGES = (
    "--accept-keys is wrong while messages of a moved type wait or are scheduled, because they stay in the old source."
)
_RISKS = {
    "name": _OTHER_CONSUMER,
    "consumer": _OTHER_CONSUMER,
    TYPES: "One handler now gets all these types, including waiting messages that were meant for another handler.",
    "effects": "An external call can be repeated for a message that has not committed yet.",
    "fingerprint": _REJECTED,
    "meaning": _REJECTED,
    "versions": _VERSIONS,
    "versions entity": _VERSIONS,
}


@dataclass(frozen=True, slots=True)
class KeyChange:
    consumer: str
    part: str
    """What has changed: `name`, `source`, `consumer`, `trigger`, `container` or the name of an option."""
    recorded: str | None
    current: str | None
    remedy: str
    """How to keep the recorded keys."""
    timer: str | None = None
    """The recorded name of a timer that would lose its record."""

    @property
    def risk(self) -> str:
        """What can happen if the change is accepted."""
        return _RISKS.get(self.part.partition(FOR_TYPE)[0], _PROCESSED_AGAIN)

    @property
    def may_move_a_type(self) -> bool:
        return self.part == TYPES or self.part.startswith(f"consumer{FOR_TYPE}")

    def lines(self, *, is_accepted: bool = False) -> list[str]:
        remedy = [] if is_accepted else [f"    To keep the keys, {self.remedy}."]
        lead_in = "Now" if is_accepted else "Otherwise"
        return [
            f"  {self.consumer}: {self.part}",
            f"    recorded: {self.recorded or 'not set'}",
            f"    now:      {self.current or 'not set'}",
            f"    {self.risk}",
            *remedy,
            *([f"    {lead_in} {finish_first(self.timer)}."] if self.timer else []),
        ]


@dataclass(frozen=True, slots=True)
class KeyComparison:
    recorded: Mapping[str, KeyRecord]
    """The records of the file, with the current digest in place of an old one of the same code."""
    current: Mapping[str, KeyRecord]
    changes: list[KeyChange]
    converted: list[str] = field(default_factory=list)
    """The consumers for which the file has such an old digest."""

    def lines(self, program: str) -> list[str]:
        """Describe the changes for a terminal. The list is empty if there are none."""
        if not self.changes:
            return []
        has_old_digest = any(_OLD_DIGEST.search(change.recorded or "") for change in self.changes)
        other_python = (
            "A recorded digest of 8 digits depends on the version of Python. If the code has not changed, "
            f"run `{program} topology` under the version that recorded it."
        )
        return [
            "The code has changed how messages are recognised, compared with topology.json:",
            *(line for change in self.changes for line in change.lines()),
            *([other_python] if has_old_digest else []),
            "If every message keeps its values, or none can arrive again, as in an undeployed app, accept the change:",
            f"  {program} topology --accept-keys",
            *([_WAITING_MESSAGES] if any(change.may_move_a_type for change in self.changes) else []),
        ]


def finish_first(timer: str) -> str:
    return f"finish or skip the steps of {timer} before you deploy: `timers list` shows them only until then"


def may_be_timer(record: KeyRecord) -> bool:
    """The record of a latest-state consumer can look the same."""
    return not record.keys() & {"source", "identity"}


def compare_keys(declarations: Declarations, deployment: Mapping[str, object]) -> KeyComparison:
    """Raises `DeclarationError` if the records in topology.json have been damaged."""
    written, current = deployment.get(KEYS, {}), key_records(declarations)
    if not isinstance(written, dict) or not all(map(_is_record, written.values())):
        raise DeclarationError(f"deployment.{KEYS} in topology.json is damaged. Restore it, or delete it.")
    recorded = _with_current_digests(written, current, key_records(declarations, old_digest))
    changes: list[KeyChange] = []
    removed = {name: record for name, record in recorded.items() if name not in current}
    for name, record in current.items():
        old_name = name if name in recorded else _likely_predecessor(record, removed)
        own_changes: list[KeyChange] = []
        if old_name is not None:
            removed.pop(old_name, None)
            own_changes += _changes(declarations, name, old_name, recorded[old_name], record)

        consumer = declarations.consumers.get(name)
        moves = list(_moves(consumer, old_name, recorded, current)) if consumer else []
        changes += moves + (_without_renaming_advice(own_changes) if moves else own_changes)

    converted = [name for name in written if written[name] != recorded[name]]
    return KeyComparison(recorded, current, changes, converted)


def _with_current_digests(
    written: Mapping[str, KeyRecord], current: Mapping[str, KeyRecord], old: Mapping[str, KeyRecord]
) -> dict[str, KeyRecord]:
    """Convert each written value that describes today's code with old digests, as `old` does."""
    in_place, anywhere = {}, {}  # A value is found elsewhere if its consumer was renamed or has other handlers now.
    for name, record in old.items():
        for part, value in record.items():
            for_all_types = current[name].get(part.partition(FOR_TYPE)[0], value)
            in_place[name, part, value] = anywhere[value] = current[name].get(part, for_all_types)
    return {
        name: {part: in_place.get((name, part, value), anywhere.get(value, value)) for part, value in record.items()}
        for name, record in written.items()
    }


def _is_record(value: object) -> bool:
    if not isinstance(value, dict) or not all(isinstance(each, str) for each in value.values()):
        return False
    try:
        lists = [_listed(value, part) for part in (TYPES, IGNORED_TYPES)]
    except ValueError:
        return False
    return all(isinstance(types, list) and all(isinstance(each, str) for each in types) for types in lists)


def _listed(record: KeyRecord, part: str) -> list[str]:
    types: list[str] = json.loads(record.get(part, "[]"))
    return types


def _likely_predecessor(record: KeyRecord, removed: Mapping[str, KeyRecord]) -> str | None:
    """A new consumer is taken for a renamed one if a consumer with its container or source has disappeared.

    A route is compared only with routes, because `renamed_from=` cannot give it the keys of another trigger.
    """
    candidates = {name: old for name, old in removed.items() if _is_route(old) == _is_route(record)}
    shared = {name: dict(old.items() & record.items()) for name, old in candidates.items()}
    related = [name for name, parts in shared.items() if parts.keys() & {"container", "source"}]
    return max(related, key=lambda name: ("source" in shared[name], len(shared[name])), default=None)


def _is_route(record: KeyRecord) -> bool:
    return "trigger" in record


def _moves(
    consumer: ConsumerDeclaration,
    old_name: str | None,
    recorded: Mapping[str, KeyRecord],
    current: Mapping[str, KeyRecord],
) -> Iterator[KeyChange]:
    """Yield a change for each other recorded consumer whose messages now get the keys of this one.

    The records may not show a move if the handler had no `subject=` before, or if it also gets another container.
    """
    if consumer.trigger in (Trigger.HTTP, Trigger.TIMER):
        return

    before = recorded[old_name] if old_name else {}
    now = current[consumer.name]
    new_types = [kind for kind in consumer.subjects if kind not in _listed(before, TYPES)]

    for name, other in recorded.items():
        if name in (old_name, consumer.name) or other.get("trigger") != now.get("trigger"):
            continue

        # A new consumer without `subject=` takes whichever type the other has given up.
        types = new_types if old_name or consumer.subjects else _listed(other, TYPES)
        moved = [kind for kind in types if _has_handed_over(kind, other, current.get(name), consumer)]
        if name not in current and _read_same_source(name, other, consumer, before) and _share_a_type(other, now):
            yield KeyChange(consumer.function_name, "consumer", name, consumer.name, _MOVE_BACK)
        elif moved:
            part = f"consumer{FOR_TYPE}{', '.join(moved)}"
            yield KeyChange(consumer.function_name, part, name, consumer.name, _MOVE_BACK)


def _read_same_source(name: str, other: KeyRecord, consumer: ConsumerDeclaration, before: KeyRecord) -> bool:
    """Whether a removed consumer read the queue, subscription, consumer group or webhook that `consumer` reads now.

    A record has no subscription or consumer group, so only a default name shows those.
    """
    if name == default_name(consumer.source, consumer.group):
        return True

    had_group = name.startswith(f"{consumer.source}/")
    is_from_elsewhere = before.get("source") != consumer.source
    return is_from_elsewhere and other.get("source") == consumer.source and not (consumer.group or had_group)


def _share_a_type(first: KeyRecord, second: KeyRecord) -> bool:
    named = _listed(first, TYPES) + _listed(second, TYPES)
    return not named or any(_was_taken(kind, first) and _was_taken(kind, second) for kind in named)


def _has_handed_over(kind: str, old: KeyRecord, new: KeyRecord | None, consumer: ConsumerDeclaration) -> bool:
    """Whether another consumer, with these records, has stopped applying a type to the container of `consumer`."""
    if old.get("container") != consumer.container.name or not _was_taken(kind, old):
        return False
    if TYPES in old:
        return new is None or not _was_taken(kind, new)

    # It took every type, so only its source shows that it received this one.
    return new is None and old.get("source") in (consumer.source, consumer.key_source)


def _without_renaming_advice(changes: Sequence[KeyChange]) -> list[KeyChange]:
    """After a merge, `name=` or `renamed_from=` would restore the keys of one handler, and change those of the rest."""
    return [replace(change, remedy=_MOVE_BACK) if change.part in ("name", "source") else change for change in changes]


def _pairs(old: KeyRecord, new: KeyRecord, subjects: Sequence[str]) -> Iterator[tuple[str, str | None, str | None]]:
    """Yield each part with its recorded and current value. A type that is known to be new has nothing to compare."""
    entries = [entry.partition(FOR_TYPE) for entry in (*old, *new)]
    parts = dict.fromkeys(part for part, _, _ in entries if part not in (TYPES, IGNORED_TYPES, TYPES_FROM))
    parts_by_type = {part for part, separator, _ in entries if separator}

    compared_types = [kind for kind in _remaining_types(old, subjects) if not _is_new_type(kind, old, new)]
    are_all_new = bool(subjects) and all(_is_new_type(kind, old, new) for kind in subjects)

    for part in parts:
        if are_all_new and part.split()[0] in OWN_OPTIONS:
            continue

        names = [f"{part}{FOR_TYPE}{kind}" for kind in compared_types] if part in parts_by_type else [part]
        for name in names:
            yield name, _value(old, name, part), _value(new, name, part)


def _remaining_types(old: KeyRecord, subjects: Sequence[str]) -> Sequence[str]:
    """Return the types that have their own entries in `old` and are still handled. Without such entries, all count."""
    recorded = dict.fromkeys(entry.partition(FOR_TYPE)[2] for entry in old if FOR_TYPE in entry)
    if not recorded:
        return subjects
    return [kind for kind in recorded if kind in subjects or not subjects]


def _is_new_type(kind: str, old: KeyRecord, new: KeyRecord) -> bool:
    """Whether a type has no markers, because no handler took it.

    That is known only if types are still read from the same place. Otherwise a processed message could now have it.
    """
    return old.get(TYPES_FROM) == new.get(TYPES_FROM) and not _was_taken(kind, old)


def _value(record: KeyRecord, name: str, part: str) -> str | None:
    """Return the entry `name`, which can be for one type, or else the entry that `part` has for all types."""
    return record.get(name, record.get(part)) or None


def _was_taken(kind: str, record: KeyRecord) -> bool:
    return kind in _listed(record, TYPES) if TYPES in record else not is_ignored(kind, _listed(record, IGNORED_TYPES))


def _changes(
    declarations: Declarations, name: str, old_name: str, old: KeyRecord, new: KeyRecord
) -> Iterator[KeyChange]:
    """Yield each difference between a consumer's `old` and `new` record that needs a remedy, with that remedy.

    The consumer or `once` function is now called `name`, and was recorded as `old_name`.
    """
    consumer = declarations.consumers.get(name)  # None for a `once` function
    function = consumer.function_name if consumer else name
    is_moved = "source" in old and "source" in new and old["source"] != new["source"]

    restored_name = _name_with_renamed_from(consumer, old["source"]) if consumer and is_moved else name
    timer = old_name if consumer and consumer.trigger is Trigger.TIMER and may_be_timer(old) else None
    if restored_name != old_name:
        yield KeyChange(function, "name", old_name, name, f"pass name={old_name!r} to the decorator", timer)

    if _takes_types_together(old, new):
        yield KeyChange(function, TYPES, old[TYPES], "every type", _KEEP_HANDLERS)

    subjects = consumer.subjects if consumer else ()
    for part, before, after in _pairs(old, new, subjects):
        if _needs_remedy(part, before, after, consumer, is_moved=is_moved):
            remedy = _remedy(part, before, after, is_moved=is_moved)
            yield KeyChange(function, part, before, after, remedy, timer if part == "container" else None)


def _takes_types_together(old: KeyRecord, new: KeyRecord) -> bool:
    """Whether a handler without `subject=` now gets several types that the consumer listed, as after a split.

    A record does not say which handler took a type, so this is also true if one handler has dropped its own list.
    """
    return TYPES not in new and sum(_was_taken(kind, new) for kind in _listed(old, TYPES)) > 1


def _name_with_renamed_from(consumer: ConsumerDeclaration, old_source: str) -> str:
    """Return the name that a consumer has once `renamed_from=` names its old source. `name=` takes precedence."""
    return consumer.name if consumer.options.name is not None else default_name(old_source, consumer.group)


def _needs_remedy(
    part: str, before: str | None, after: str | None, consumer: ConsumerDeclaration | None, *, is_moved: bool
) -> bool:
    """Whether a part of a record has changed in a way that needs a remedy. `consumer` is None for a `once` function."""
    if before == after:
        return False

    are_route_parameters = all("route parameter" in (value or "") for value in (before, after))
    if is_moved and are_route_parameters:
        return False  # `renamed_from=`, the remedy for the source, also restores the names of its parameters.
    if consumer is None:
        return not (part == "fingerprint" and None in (before, after))  # `once` then compares no content.

    if part.partition(FOR_TYPE)[0] == "fingerprint":
        # An exact copy is still a duplicate. One that only the old selection matched is rejected, which does harm only
        # on a route, whose client then sends it with a new key.
        return consumer.trigger is Trigger.HTTP and before != WHOLE_BODY
    if part == "effects":
        # An effect that has become repeatable leaves the record, but keeps its name and its recorded results.
        declared = {effect.name for handler in consumer.handlers for effect in handler.effects}
        return before is not None and not declared.issuperset(before.split(", "))
    return True


def _remedy(part: str, before: str | None, after: str | None, *, is_moved: bool) -> str:
    """Say how to keep the recorded keys although this part has changed."""
    if part == "source" and is_moved:
        return f"pass renamed_from={before!r} to the decorator"
    if part == "trigger":
        return "restore the decorator"
    if part == "container" and SETTING_REFERENCE.search(after or ""):
        return "make sure that the setting names the same container in every environment, then accept the change"
    if part == "container":
        return "restore the container, or copy its documents and markers with their ttl"
    if before and after and before.startswith("field ") and after.startswith("field "):
        return "restore that field. If the handler needs another type, convert the value in the handler"
    return f"restore {part.split()[0]}= and the code that it calls"
