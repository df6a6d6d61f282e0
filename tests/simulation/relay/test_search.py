"""The fixed seeds of the relay's search, and bugs that it must find."""

import asyncio
from contextlib import suppress

import pytest

from shared.idempotency import CommitConflict, Delete
from shared.relay import fan_out, rounds
from shared.relay.backlog import entries_of
from shared.relay.blocks import _earlier, _id
from shared.relay.sending import Sendings

from ..generated.oracle import Violation
from .__main__ import SEARCH
from .world import COMMANDS, FAULTS

SEEDS = range(40)


def test_every_message_arrives_in_order():
    reached = set()
    for seed in SEEDS:
        covered, failure = SEARCH.summarize(seed)
        assert failure is None, SEARCH.explain(seed)
        reached |= covered
    assert reached == FAULTS | COMMANDS


def add_as_sent(total, other):
    total.sent += [*other.sent, *other.left]


def add_without_the_rest(total, other, add=Sendings.add):
    add(total, Sendings(other.sent, other.refused))


async def send_without_the_lock(self, name, entries, by, run=rounds.Rounds._round):
    self._locks[name] = asyncio.Lock()
    return await run(self, name, entries, by)


async def end_blocks_early(store, entries, *, lift, clock):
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


@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        (fan_out, "_unrelated_groups", lambda entries: [[entry] for entry in entries], "overtaken"),
        (Sendings, "add", add_as_sent, "were committed"),
        (Sendings, "add", add_without_the_rest, "overtaken"),
        (rounds.Rounds, "_round", send_without_the_lock, "two calls"),
        (rounds, "in_turn", end_blocks_early, "overtaken"),
        (rounds, "in_turn", end_blocks_early, "still unsent"),
    ],
    ids=[
        "one key on two senders",
        "a failed share is marked",
        "a failed share is skipped",
        "leases share no lock",
        "a block is deleted early",
        "a refused message waits for itself",
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug, violation):
    monkeypatch.setattr(owner, name, bug)
    failures = (failure for _, failure in map(SEARCH.run_seed, SEEDS))
    assert any(isinstance(failure, Violation) and violation in str(failure) for failure in failures)
