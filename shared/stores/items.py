"""What goes into a database and what comes out: checked, completed and measured before anything is sent.

Shared by the stores, so that the one in memory refuses exactly what Cosmos DB would refuse.
"""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ..idempotency import Delete, Document, Malformed, Operation, Place, TooLarge, Upsert
from ..idempotency.partition_key import MAX_EXACT_INTEGER, PartitionKey
from ..idempotency.store import TTL

_MEBIBYTE = 1024 * 1024
_MAX_PARTITION_BYTES = 2048
"""Longest partition key value (Microsoft Learn, "Azure Cosmos DB service quotas")."""
_MAX_ID_BYTES = 1023
"""Longest document id (the same page)."""
_FORBIDDEN_IN_IDS = "/\\#?"
"""Characters that create but cannot be read back (the same page)."""
_MAX_TTL = 2**31 - 1
"""Longest time to live in seconds (Microsoft Learn, "Time to Live (TTL) in Azure Cosmos DB")."""
_MOST_IDS = 100
"""As many as a commit can write; a page of a query returns as many."""
MOST_WAITING = 100
"""Messages found by one look, as the port says."""
_LONGEST_CHARACTER = 6
"""Bytes of one character in JSON, escaped as control characters are."""
_LONGEST_NUMBER = 32
"""Characters of a number, a truth value or null, with what separates it from the next."""
_PUNCTUATION = 6
"""Quotes, colon and comma around a member's name and its text, or the brackets of a list or an object."""
_ENVELOPE_BYTES = 512
"""What an operation adds to the request beside its id and its document, generously: kind, etag, punctuation."""
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))

_NEVER_EXPIRES = -1
"""The same as no `ttl`, because the container's default must be -1."""
_STORE_MEMBERS = frozenset({"_rid", "_self", "_etag", "_ts", "_attachments", "_lsn", TTL})
"""Members of a stored document that belong to the store."""


@dataclass(frozen=True, slots=True)
class Limits:
    """How much one commit may carry. The defaults are those of Cosmos DB ("Transactional batch operations")."""

    operations: int = 100
    """Operations in a commit, the marker included."""
    request_bytes: int = 2 * _MEBIBYTE
    """The whole request as UTF-8 JSON."""
    item_bytes: int = 2 * _MEBIBYTE
    """One document as UTF-8 JSON."""


@dataclass(frozen=True, slots=True)
class Intake:
    """What one container accepts."""

    partition_property: str
    """The member that names a document's partition; the store writes it, so that nobody can disagree."""
    limits: Limits

    def bodies(self, partition: str, operations: Sequence[Operation]) -> list[dict[str, Any] | None]:
        """The documents that the operations write, with partition and time to live, in order; None for a delete.

        Raises `TooLarge` for what no retry can make fit, `Malformed` for text that cannot be stored and that a message
        must have brought, `ValueError` or `TypeError` for what a programmer must mend.
        """
        check_partition(partition)
        if not operations:
            raise ValueError("A commit needs at least one operation.")
        if len(operations) > self.limits.operations:
            raise TooLarge(f"The commit has {len(operations)} operations; the limit is {self.limits.operations}.")
        bodies = [self._body(partition, operation) for operation in operations]
        most = _LONGEST_CHARACTER * sum(map(_characters, bodies)) + len(bodies) * (_MAX_ID_BYTES + _ENVELOPE_BYTES)
        if most > min(self.limits.item_bytes, self.limits.request_bytes):
            self._measure(operations, bodies)  # few commits come near a limit
        return bodies

    def _body(self, partition: str, operation: Operation) -> dict[str, Any] | None:
        check_id(operation.id)
        if isinstance(operation, Delete):
            return None
        body = dict(operation.body)
        if body.setdefault("id", operation.id) != operation.id:
            raise ValueError(f"Document {operation.id!r} carries another id in its body.")
        body = PartitionKey.parse(self.partition_property).fill(body, partition)
        own_ttl = body.pop(TTL, None)
        if not _STORE_MEMBERS.isdisjoint(body):
            reserved = sorted(_STORE_MEMBERS.intersection(body))
            raise ValueError(f"Document {operation.id!r} has fields that the store reserves. Remove {reserved}.")
        ttl = None if isinstance(operation, Upsert) else operation.ttl
        if ttl is None and own_ttl != _NEVER_EXPIRES:
            ttl = own_ttl
        if ttl is not None:
            if type(ttl) is not int or not 1 <= ttl <= _MAX_TTL:
                raise ValueError(f"A time to live must be 1 to {_MAX_TTL} whole seconds, not {ttl!r}.")
            body[TTL] = ttl
        return body

    def _measure(self, operations: Sequence[Operation], bodies: Sequence[dict[str, Any] | None]) -> None:
        """Write the documents down to see whether they fit."""
        total = 0
        for operation, body in zip(operations, bodies, strict=True):
            size = len(as_json(body).encode()) if body else 0
            if size > self.limits.item_bytes:
                raise TooLarge(f"Document {operation.id} measures {size} bytes; the limit is {self.limits.item_bytes}.")
            total += size + len(operation.id.encode()) + _ENVELOPE_BYTES
        if total > self.limits.request_bytes:
            raise TooLarge(
                f"The commit measures {total} bytes with its envelope; the limit is {self.limits.request_bytes}."
            )


def as_json(body: Mapping[str, Any]) -> str:
    """A document as it is sent: compact."""
    return _ENCODER.encode(body)


def document_of(item: Mapping[str, Any], etag: str) -> Document:
    """A stored document without the store's own members."""
    body = {name: value for name, value in item.items() if name not in _STORE_MEMBERS}
    return Document(item["id"], body, etag, item.get(TTL))


def has_expired(item: Mapping[str, Any], written_at: int, now: float) -> bool:
    """Whether a document's own time to live has passed. `written_at` and `now` are seconds since 1970, UTC."""
    ttl = item.get(TTL)
    return ttl is not None and ttl >= 0 and written_at + ttl <= now


def check_partition(partition: str) -> None:
    """Raises `TooLarge` for a partition key that the database does not take, `ValueError` for none at all."""
    if not partition:
        raise ValueError("A partition key value must be a non-empty string.")
    if (size := len(partition.encode())) > _MAX_PARTITION_BYTES:
        raise TooLarge(f"The partition key measures {size} bytes; the limit is {_MAX_PARTITION_BYTES}.")


def check_id(id: str) -> None:
    """Raises `ValueError` for an id that could be written but not read back, or not even written."""
    if not id:
        raise ValueError("A document's id must be a non-empty string.")
    if any(map(id.__contains__, _FORBIDDEN_IN_IDS)):
        raise ValueError(f"Document id {id!r} contains one of {_FORBIDDEN_IN_IDS}: use a digest or an encoding.")
    if (size := len(id.encode())) > _MAX_ID_BYTES:
        raise ValueError(f"Document id {id[:40]!r}… measures {size} bytes; the limit is {_MAX_ID_BYTES}.")


def check_ids(partition: str, ids: Sequence[str]) -> None:
    """Raises as `check_partition` and `check_id` do, and `ValueError` for none or for more than one request takes."""
    check_partition(partition)
    if not 1 <= len(ids) <= _MOST_IDS:
        raise ValueError(f"One request reads 1 to {_MOST_IDS} documents, not {len(ids)}.")
    for id in ids:
        check_id(id)


def check_places(places: Sequence[Place]) -> None:
    """As `check_ids`, for documents of several partitions."""
    if not 1 <= len(places) <= _MOST_IDS:
        raise ValueError(f"One request reads 1 to {_MOST_IDS} documents, not {len(places)}.")
    for partition, id in places:
        check_partition(partition)
        check_id(id)


def _characters(value: object, place: str = "") -> int:
    """How many characters a value takes as JSON, roughly, and rather more than fewer: writing it down takes longer.

    Refuses what would come back as something else. The place is told, never the value.
    """
    match value:
        case dict():
            count = _PUNCTUATION
            for name, member in value.items():
                if not isinstance(name, str):
                    raise TypeError(f"A field name at {place or 'the top'} is not a string.")
                if isinstance(member, str) and member.isascii() and name.isascii():  # as nearly all are
                    count += len(name) + len(member) + _PUNCTUATION
                else:
                    count += _characters(name, place) + _characters(member, f"{place}.{name}" if place else name)
            return count
        case list() | tuple():
            elements = (_characters(element, f"{place}[{position}]") for position, element in enumerate(value))
            return _PUNCTUATION + sum(elements)
        case str():
            try:
                return len(value.encode()) + _PUNCTUATION
            except UnicodeEncodeError:
                raise Malformed(f"The string at {place or 'the top'} is not valid Unicode.") from None
        case None:
            pass
        case int():
            if abs(value) > MAX_EXACT_INTEGER:
                raise ValueError(
                    f"The integer at {place} exceeds 2^53, so Cosmos DB would round it. Store it as a string."
                )
        case float():
            if not math.isfinite(value):
                raise ValueError(f"The number at {place} is not finite: JSON has no such number.")
        case _:
            raise TypeError(f"The {type(value).__name__} at {place} is not JSON serializable.")
    return _LONGEST_NUMBER
