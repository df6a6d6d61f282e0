"""The rules by which 0.9.0 treats the blocks of `KEY_WAITS`, for tests of an upgrade and a rollback."""

from contextlib import suppress

from shared.idempotency import CommitConflict, Delete
from shared.relay.backlog import entries_of
from shared.relay.blocks import _earlier, _id


async def in_turn_of_0_9(store, entries, *, lift, clock):
    """Retry a refused message only if it comes first, and delete its block as soon as nothing older is unsent."""
    firsts = {entry.partition: entry for entry in reversed(entries)}
    waiting = set()
    released = {}
    for partition, first in firsts.items():
        block = await store.read(partition, _id(first.destination))
        if block is None or block.body["waitsFor"] == first.id:
            continue
        refused = await store.read(partition, block.body["waitsFor"])
        if refused and entries_of([(partition, refused)]):
            waiting.add(partition)
        else:
            released[partition] = block

    earlier = await _earlier(store, {partition: firsts[partition] for partition in released}, entries)
    for partition, block in released.items():
        if lift and all(entry.partition != partition for entry in earlier):
            with suppress(CommitConflict):
                await store.commit(partition, [Delete(block.id, block.etag)])
    return [*earlier, *(entry for entry in entries if entry.partition not in waiting)]
