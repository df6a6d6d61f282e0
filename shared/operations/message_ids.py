"""Defines the identifiers of a message, and decides whether two stored records are about the same message.

No record has all identifiers. A marker has the identity and the key, a log record the broker's id and the key, and a
failed message or an audit entry also has a name.

A key identifies a message only together with its partition, because two tenants can each have an invoice 7. Every
record but a log record names its partition.
"""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import chain

from .errors import InvalidRequest
from .text import first_names

KEY = re.compile(r"[0-9a-f]{40}")
_PREFIX = re.compile(r"([0-9a-f]{8,63})(?:…|(?<=[0-9a-f]{40}):.+)?")
"""The start of a key or of a generated id, also as commands print it: with an ellipsis, or as `KEY:PARTITION`."""
_HASH = re.compile(r"\b([0-9a-f]{8})[0-9a-f]{24,56}\b")
_FULL_NAME = re.compile(r"([0-9a-f]{40}):(.+)", re.DOTALL)
_MAX_LISTED = 10


@dataclass(frozen=True, slots=True)
class MessageIds:
    """The identifiers that one record has for its message."""

    consumer: str
    name: str = ""
    """The name of a dead letter or parked message, such as `orders:17`."""
    ids: frozenset[str] = frozenset()
    """The broker's id and the identity."""
    keys: frozenset[str] = frozenset()
    """The digests of the deduplication keys. A batch of events has several, and a malformed message may have none."""
    partitions: frozenset[str] = frozenset()
    """Empty if the record names none. A batch or an edited message can have several."""
    candidates: frozenset[str] = frozenset()
    """For an audit entry of release 0.10.0 or earlier, its search terms, one of which is the partition."""

    @property
    def all(self) -> frozenset[str]:
        return (self.ids | self.keys | {self.name}) - {""}

    def completions(self, prefix: str) -> set[str]:
        """Return the keys and generated ids that begin with `prefix`."""
        return {each for each in self.ids | self.keys if _HASH.fullmatch(each) and each.startswith(prefix)}


class KnownMessages:
    """A set of records, which recognizes other records of the same messages.

    Keys decide if both records have one, because a producer may give two messages the same id.
    """

    def __init__(self, records: Iterable[MessageIds]) -> None:
        self._keys: set[str] = set()
        self._names: set[tuple[str, str]] = set()
        self._ids: set[tuple[str, str]] = set()
        self._ids_without_key: set[tuple[str, str]] = set()
        for record in records:
            self._keys |= record.keys
            self._names |= _named_ids(record)
            self._ids |= _scoped_ids(record)
            if not record.keys:
                self._ids_without_key |= _scoped_ids(record)

    def __contains__(self, record: MessageIds) -> bool:
        if not self._names.isdisjoint(_named_ids(record)) or not self._keys.isdisjoint(record.keys):
            return True
        ids = self._ids_without_key if record.keys else self._ids
        return not ids.isdisjoint(_scoped_ids(record))


@dataclass(frozen=True, slots=True)
class NamedMessages:
    """The messages that an operator's id stands for. A command selects an item only through `fits`."""

    id: str
    everywhere: set[str] = field(default_factory=set)
    """The keys that follow from `id` alone, because it is an identity or a key. They fit in every partition."""
    placed: set[tuple[str, str]] = field(default_factory=set)
    """The key and partition of each record that has `id`."""
    possible: set[tuple[str, str]] = field(default_factory=set)
    """The same for the records that only have `candidates`."""
    unplaced: set[str] = field(default_factory=set)
    """The keys of the records that have `id`, and say nothing of the partition."""

    @property
    def keys(self) -> set[str]:
        return self.everywhere | self.unplaced | {key for key, _ in self.placed | self.possible}

    def add(self, record: MessageIds) -> None:
        """A record with several keys, such as a failed batch, is ignored: it does not say which key is meant."""
        if len(record.keys) != 1:
            return
        [key] = record.keys
        self.placed.update((key, partition) for partition in record.partitions)
        self.possible.update((key, partition) for partition in record.candidates)
        if not (record.partitions or record.candidates):
            self.unplaced.add(key)

    def fits(self, key: str, partition: str) -> bool:
        if self._is_certain(key, partition) or (key, partition) in self.possible:
            return True
        return key in self.unplaced and all(key != other for other, _ in chain(self.placed, self.possible))

    def risk(self, keys: Iterable[str], partition: str) -> str:
        """Return a warning if an item with one of these keys fits only because the id's partition is unknown."""
        if any(self._is_certain(key, partition) for key in keys):
            return ""
        return (
            f"Nothing records the partition of {self.id}. It selects the only item with its key, which is in partition "
            f"{partition}. If its message belongs to another partition, this is the wrong item."
        )

    def _is_certain(self, key: str, partition: str) -> bool:
        return key in self.everywhere or (key, partition) in self.placed


def full_name(key: str, partition: str) -> str:
    """Return the name of a message's marker or claim that fits no other partition's."""
    return f"{key}:{partition}"


def place_in(name: str) -> tuple[str, str] | None:
    """Return the key and partition, if `name` is a `full_name`."""
    match = _FULL_NAME.fullmatch(name)
    return (match[1], match[2]) if match else None


def listed(partitions: Collection[str]) -> str:
    """Format partitions for display, as `a, b and 3 more`."""
    return first_names(sorted(partitions), _MAX_LISTED)


def shortened(text: str) -> str:
    """Cut each key and generated id in `text` to the eight digits that a command which only reads needs."""
    return _HASH.sub(r"\1…", text)


def prefix_in(id: str) -> str | None:
    """Return the digits of `id` if it can be the start of a key."""
    match = _PREFIX.fullmatch(id)
    return match[1] if match else None


class Ambiguous(InvalidRequest):
    """An id fits several items."""


def require_one(id: str, names: Collection[str]) -> None:
    """Raise `InvalidRequest` if `id` has matched several items. `names` are the names that tell them apart."""
    if len(names) > 1:
        raise Ambiguous(f"is ambiguous. Use one of: {first_names(sorted(names), _MAX_LISTED)}.", name=id)


def _named_ids(record: MessageIds) -> set[tuple[str, str]]:
    """A name alone is not enough, because a queue that is created again repeats its sequence numbers."""
    return {(record.name, id) for id in record.ids if record.name}


def _scoped_ids(record: MessageIds) -> set[tuple[str, str]]:
    return {(record.consumer, id) for id in record.ids if id}
