"""Which keys wait: a message that was refused for good stays first in line, and a document says so.

Only for destinations where keys wait; it costs one read for each partition that has messages for such a destination,
and more while the document exists. It stays until every message that waited has left.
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
"""Version 1 is not marked, and has `destination` in place of `outboxDestination`."""


def blocking(entry: Unsent) -> Operation:
    """Let the others of its key wait for this message."""
    id = _id(entry.destination)
    fields = {"outboxSchema": _SCHEMA, "outboxDestination": entry.destination, _WAITS_FOR: entry.id}
    return Upsert(id, {"id": id, "type": "outbox-wait", **fields})


async def in_turn(store: OutboxStore, entries: Sequence[Unsent], *, lift: bool) -> list[Unsent]:
    """What to send to one destination: nothing of a key that waits, and of a released key first what has waited.

    `lift`: remove blocks that nothing waits behind. Only for the change feed, which alone knows that no newer message
    has been passed over. Raises `TransientFailure`.
    """
    firsts = {entry.partition: entry for entry in reversed(entries)}
    waiting: set[str] = set()
    released: dict[str, Document] = {}

    async def look(partition: str, first: Unsent) -> None:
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
        with suppress(CommitConflict):  # removed already, or another message was refused
            await store.commit(partition, [Delete(block.id, block.etag)])

    await side_by_side(firsts, look)
    earlier = await _earlier(store, {partition: firsts[partition] for partition in released}, entries)
    if lift:
        draining = {entry.partition for entry in earlier}
        await side_by_side({name: block for name, block in released.items() if name not in draining}, remove)
    return [*earlier, *(entry for entry in entries if entry.partition not in waiting)]


async def _earlier(store: OutboxStore, firsts: Mapping[str, Unsent], known: Sequence[Unsent]) -> list[Unsent]:
    """The other unsent messages of these partitions and their destination, committed no later than `firsts`."""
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
    """Names of queues and topics have slashes, which ids have not."""
    return _PREFIX + hashlib.sha256(destination.encode()).hexdigest()[:40]
