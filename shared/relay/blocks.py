"""Implements `WhenRefused.KEY_WAITS`: a permanently refused message blocks the later messages of its partition.

A block document in the partition names the refused message. It is deleted once all the blocked messages have been sent.
The check costs one read for each partition that has messages for a `KEY_WAITS` destination, and more reads while a
block document exists. Other destinations are not checked.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress

from ..idempotency import CommitConflict, Delete, Document, Operation, OutboxStore, Unsent, Upsert
from ..idempotency.store_features import latest_bookmark
from .backlog import Backlog, entries_of
from .partitions import side_by_side

_PREFIX = "outbox-waits-"
_WAITS_FOR = "waitsFor"
_SCHEMA = 2
"""Version 1 has no `outboxSchema` field, and has `destination` in place of `outboxDestination`."""


def blocking(entry: Unsent) -> Operation:
    """Build the write that makes later messages of the same partition and destination wait for this one."""
    id = _id(entry.destination)
    fields = {"outboxSchema": _SCHEMA, "outboxDestination": entry.destination, _WAITS_FOR: entry.id}
    return Upsert(id, {"id": id, "type": "outbox-wait", **fields})


async def in_turn(store: OutboxStore, entries: Sequence[Unsent], *, lift: bool) -> list[Unsent]:
    """Choose which messages to send to one destination. Raises `TransientFailure`.

    Messages of a blocked partition are left out. If a partition has been unblocked, the messages that were waiting in
    it are added at the front.

    With `lift`, block documents that no longer hold back any message are deleted. Only the change feed may set it,
    because only the change feed knows that no newer message has been skipped.
    """
    firsts = {entry.partition: entry for entry in reversed(entries)}
    waiting: set[str] = set()
    released: dict[str, Document] = {}

    async def check_block(partition: str, first: Unsent) -> None:
        bookmark = await latest_bookmark(store, partition)
        block = await store.read(partition, _id(first.destination), bookmark=bookmark)
        if block is None or block.body[_WAITS_FOR] == first.id:  # the refused message itself is tried again
            return
        refused = await store.read(partition, block.body[_WAITS_FOR], bookmark=bookmark)
        if refused and entries_of([(partition, refused)]):
            waiting.add(partition)
        else:
            released[partition] = block

    async def remove(partition: str, block: Document) -> None:
        with suppress(CommitConflict):  # the block is already deleted, or now names another refused message
            await store.commit(partition, [Delete(block.id, block.etag)])

    await side_by_side(firsts, check_block)
    earlier = await _earlier(store, {partition: firsts[partition] for partition in released}, entries)
    if lift:
        draining = {entry.partition for entry in earlier}
        await side_by_side({name: block for name, block in released.items() if name not in draining}, remove)
    return [*earlier, *(entry for entry in entries if entry.partition not in waiting)]


async def _earlier(store: OutboxStore, firsts: Mapping[str, Unsent], known: Sequence[Unsent]) -> list[Unsent]:
    """Find the messages that waited behind a block.

    For each message in `firsts`, these are the unsent messages of its partition and destination that were committed no
    later than it. Messages in `known` are left out.
    """
    if not firsts:
        return []
    backlog = Backlog(store, max(first.staged_at for first in firsts.values()))
    ids = {entry.id for entry in known}
    found: list[Unsent] = []
    while page := await backlog.next_page():
        for entry in page:
            first = firsts.get(entry.partition)
            if first and entry.destination == first.destination and entry.staged_at <= first.staged_at:
                found.append(entry)
    return [entry for entry in found if entry.id not in ids]


def _id(destination: str) -> str:
    """Hash the destination, because queue and topic names can contain slashes and document ids cannot."""
    return _PREFIX + hashlib.sha256(destination.encode()).hexdigest()[:40]
