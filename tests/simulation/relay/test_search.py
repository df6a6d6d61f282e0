"""The fixed seeds of the relay's search, and bugs that it must find."""

import asyncio

import pytest

from shared.relay import fan_out, rounds
from shared.relay.sending import Sendings
from tests.support.earlier_blocks import in_turn_of_0_9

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


@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        (fan_out, "_unrelated_groups", lambda entries: [[entry] for entry in entries], "overtaken"),
        (Sendings, "add", add_as_sent, "were committed"),
        (Sendings, "add", add_without_the_rest, "overtaken"),
        (rounds.Rounds, "_round", send_without_the_lock, "two calls"),
        (rounds, "in_turn", in_turn_of_0_9, "overtaken"),
        (rounds, "in_turn", in_turn_of_0_9, "still unsent"),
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
