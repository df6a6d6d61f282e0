"""A strict version that cannot be compared with the applied one is rejected, and leaves no gap in its session."""

from datetime import timedelta

import pytest

from shared.app import IdempotentApp, Topology
from shared.idempotency import (
    AfterRejection,
    Duplicate,
    Processed,
    Reason,
    Refused,
    Rejected,
    SessionSettings,
    Stale,
    Versions,
)
from shared.idempotency.hooks import LineBroken
from shared.idempotency.ordering.versions import TOO_OLD
from shared.testing import Harness
from tests.support.consumers import changed_consumer
from tests.support.counter import Bench, kinds
from tests.support.stored_by_0_10 import restore

from .test_versions import said, setting

SOURCES = pytest.mark.parametrize("source", ["queue", "session", "hub"])


class Ledger:
    """An app whose account has booked the entries 1 to 40."""

    def __init__(self, source):
        queue = {"requiresSession": source == "session", "duplicateDetectionHistoryTimeWindow": None}
        topology = Topology.from_json({"queues": {"entries": queue}})
        app = IdempotentApp(database="bank", topology=topology)
        declare = app.on_event_hub if source == "hub" else app.on_queue
        self._fields = {"session_id": "acme:savings"} if source == "session" else {}

        @declare(
            "entries",
            container=app.container("accounts", partition_key="/tenant"),
            partition="tenant",
            versions=Versions("number", entity="account", strict=True),
            **({"sessions": True} if source == "session" else {}),
        )
        async def book(entry: dict, work):
            if entry["note"]:
                raise Refused(entry["note"])
            balance = await work.get("balance") or {"id": "balance", "cents": 0}
            work.upsert(balance | {"cents": balance["cents"] + entry["cents"]})

        self.harness = Harness(app)

    async def __aenter__(self):
        for number in range(1, 41):
            assert await self.send(f"first-{number}", number) == Processed(None)
        return self

    async def __aexit__(self, *_):
        await self.harness.close()

    async def send(self, id, number, *, cents=1, note=""):
        entry = {"tenant": "acme", "account": "savings", "number": number, "cents": cents, "note": note}
        return await self.harness.send("entries", entry, message_id=id, **self._fields)

    async def balance(self):
        return (await self.harness.get("accounts", "acme", "balance"))["cents"]


def is_too_old(outcome):
    return isinstance(outcome, Rejected) and outcome.reason is Reason.REFUSED and TOO_OLD in outcome.description


@SOURCES
async def test_a_producer_that_restarts_its_numbering_is_noticed_and_holds_nothing_up(source):
    async with Ledger(source) as ledger:
        assert is_too_old(await ledger.send("second-1", 1, cents=500))
        assert [message.message_id for message in ledger.harness.rejected()] == ["second-1"]

        assert await ledger.send("first-41", 41) == Processed(None)
        assert await ledger.balance() == 41


@SOURCES
async def test_a_copy_is_a_duplicate_until_its_marker_expires(source):
    async with Ledger(source) as ledger:
        assert isinstance(await ledger.send("first-1", 1), Duplicate)

        await ledger.harness.advance(timedelta(days=100))
        assert is_too_old(await ledger.send("first-1", 1))
        assert isinstance(await ledger.send("first-40", 40), Stale)
        assert await ledger.balance() == 40


async def test_a_blocked_session_stops_waiting_for_a_version_that_turns_out_to_be_too_old():
    async with Ledger("session") as ledger:
        await ledger.send("first-41", 41, note="The account is frozen.")
        blocked = [await ledger.send("second-1", 1), await ledger.send("first-42", 42)]
        assert [outcome.reason for outcome in blocked] == [Reason.BLOCKED] * 2

        assert await ledger.send("first-41", 41) == Processed(None)
        assert is_too_old(await ledger.send("second-1", 1))
        assert await ledger.send("first-42", 42) == Processed(None)
        assert await ledger.send("first-43", 43) == Processed(None)


async def test_a_handlers_refusal_with_the_same_text_leaves_a_gap():
    async with Ledger("session") as ledger:
        await ledger.send("first-41", 41, note=TOO_OLD)
        assert (await ledger.send("first-42", 42)).reason is Reason.BLOCKED


@pytest.mark.parametrize("after_rejection", AfterRejection)
async def test_no_gap_is_reported_or_stored(after_rejection):
    bench = Bench()
    events = []
    consumer = changed_consumer(
        setting(bench, strict=True), sessions=SessionSettings(10, after_rejection), hook=events.append
    )
    await consumer.consume_all([said(version) for version in range(1, 41)])
    commits = bench.store.calls.count("commit")

    assert is_too_old(await consumer.consume(said(1, message_id="again")))
    assert not any(isinstance(event, LineBroken) for event in events)
    assert bench.store.calls.count("commit") == commits


async def test_a_counter_of_an_earlier_release_compares_only_the_versions_that_it_has_digests_of():
    bench = Bench()
    strict = setting(bench, strict=True)
    await restore(bench.memory, said(1).partition_key, "the counter is at version 2")
    assert is_too_old(await strict.consume(said(1, message_id="again")))

    assert kinds(await strict.consume_all([said(3), said(4)])) == [Processed] * 2
    assert isinstance(await strict.consume(said(3, message_id="again")), Stale)
    assert is_too_old(await strict.consume(said(2, message_id="again")))


async def test_a_version_that_was_skipped_before_the_versions_became_strict_is_rejected():
    bench = Bench()
    await setting(bench).consume_all([said(1), said(3)])

    strict = setting(bench, strict=True)
    assert is_too_old(await strict.consume(said(2)))
    assert isinstance(await strict.consume(said(1)), Duplicate)
    assert isinstance(await strict.consume(said(3, message_id="again")), Stale)
