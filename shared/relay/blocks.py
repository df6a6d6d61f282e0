"""Holds back a partition's later outbox messages after a broker has permanently refused one, to keep them in order.

This applies only to destinations declared with `WhenRefused.KEY_WAITS`. A "block document" in the partition holds the
id of the refused message, and is deleted once all the waiting messages have been sent. Looking for it costs one read
for each partition that has messages to send, and more reads while it exists.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta

from ..idempotency import CommitConflict, Delete, Document, Operation, OutboxStore, TransientFailure, Unsent, Upsert
from ..idempotency.storage.store import latest_bookmark, read_latest
from .backlog import Backlog, entries_of
from .partitions import side_by_side

_PREFIX = "outbox-waits-"
_WAITS_FOR = "waitsFor"
_ROUNDING = timedelta(milliseconds=1)
"""The change feed can round a commit time, so a query for a message from the feed extends this far beyond it."""
_SCHEMA = 2
"""The format version of the documents that hold back a partition's messages after a broker has refused one.

Version 1 has no `outboxSchema` field, and has `destination` in place of `outboxDestination`.
"""


def blocking(entry: Unsent) -> Operation:
    """Return an upsert that records that the broker refused `entry`, an outbox message.

    Later messages with the same partition and destination then wait until `entry` is sent or discarded.
    """
    id = _id(entry.destination)
    fields = {"outboxSchema": _SCHEMA, "outboxDestination": entry.destination, _WAITS_FOR: entry.id}
    return Upsert(id, {"id": id, "type": "outbox-wait", **fields})


async def in_turn(store: OutboxStore, entries: Sequence[Unsent], *, lift: bool) -> list[Unsent]:
    """Return the outbox messages for one destination that can be sent without overtaking one that the broker refused.

    Messages are left out if their partition is waiting for a refused message. If that message has since been sent or
    discarded, the messages that waited for it are added at the front. Raises `TransientFailure`.

    A document in the partition records which message was refused. If `lift` is true, that document is deleted once no
    message is waiting any more. Set `lift` only if `entries` come from the Cosmos DB change feed, because other callers
    cannot know whether newer messages are still waiting.
    """
    firsts = {entry.partition: entry for entry in reversed(entries)}
    waiting: set[str] = set()
    released: dict[str, Document] = {}

    async def check_block(partition: str, first: Unsent) -> None:
        bookmark = await latest_bookmark(store, partition)
        block = await store.read(partition, _id(first.destination), bookmark=bookmark)
        if block is None or block.body[_WAITS_FOR] == first.id:  # a refused message does not block its own retry
            return
        refused = await store.read(partition, block.body[_WAITS_FOR], bookmark=bookmark)
        if refused and entries_of([(partition, refused)]):
            waiting.add(partition)
        else:
            released[partition] = block

    async def remove(partition: str, block: Document) -> None:
        with suppress(CommitConflict):  # The document is already deleted, or now refers to another refused message.
            await store.commit(partition, [Delete(block.id, block.etag)])

    await side_by_side(firsts, check_block)
    earlier = await _earlier(store, {partition: firsts[partition] for partition in released}, entries)
    if lift:
        draining = {entry.partition for entry in earlier}
        await side_by_side({name: block for name, block in released.items() if name not in draining}, remove)
    return [*earlier, *(entry for entry in entries if entry.partition not in waiting)]


async def _earlier(store: OutboxStore, firsts: Mapping[str, Unsent], known: Sequence[Unsent]) -> list[Unsent]:
    """Find the unsent messages that waited for a refused message and must now be sent first.

    `firsts` holds the next message to send in each partition. The result has the messages with the same partition and
    destination that were committed no later than that message, except those already in `known`.

    The query can reach a lagging replica. A replica applies a partition's commits in order, so the result is complete
    if it includes the next message. If it does not, and that message is still unsent, `TransientFailure` is raised.
    """
    if not firsts:
        return []
    backlog = Backlog(store, max(first.staged_at for first in firsts.values()) + _ROUNDING)
    ids = {entry.id for entry in known}
    found: list[Unsent] = []
    unseen = dict(firsts)
    while page := await backlog.next_page():
        for entry in page:
            first = firsts.get(entry.partition)
            if first and entry.id == first.id:
                unseen.pop(entry.partition, None)
            if first and entry.destination == first.destination and entry.staged_at <= first.staged_at:
                found.append(entry)
    for partition, first in unseen.items():
        document = await read_latest(store, partition, first.id)
        if document and entries_of([(partition, document)]):
            raise TransientFailure("The query for waiting outbox messages does not show the latest commits yet.")
    return [entry for entry in found if entry.id not in ids]


def _id(destination: str) -> str:
    """Hash the destination, because queue and topic names can contain slashes and document ids cannot."""
    return _PREFIX + hashlib.sha256(destination.encode()).hexdigest()[:40]
