"""The relay keeps a sent message that the app itself reads, so that it can be replayed after a restore."""

import json
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import DeduplicationKey, Origin, OutboxMessage, TransientFailure, Unsent, Upsert
from shared.idempotency.outbox.owner import Owner
from shared.idempotency.outbox.stored_messages import MAX_KEPT_LENGTH, kept_message, unsent_document
from shared.relay.outlet import Outlet
from tests.support.counter import delivery
from tests.support.relaying import EVENTS, RelayBench

DAY = 86_400
LONGEST_OWNER = Owner("s" * 120, "h" * 520, "l" * 255)


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


def relay_of(bench: RelayBench, *, is_read_by_app: bool = True):
    return bench.relay(outlets={"events": Outlet(EVENTS, bench.senders["events"], is_read_by_app=is_read_by_app)})


async def stage(bench: RelayBench, number=0, *, length=0, account="1", owner=None, **options) -> Unsent:
    """Commit one message. With `length`, its stored text has exactly that many characters."""
    key = DeduplicationKey.of("add", "accounts", "m")
    origin = Origin(key=key, partition=account, delivery=delivery(), traceparent=None, at=bench.clock.now())
    message = OutboxMessage(destination="events", body=b"", **options)

    def document():
        return unsent_document(origin, message, f"{number:040x}", sequence=0, owner=owner)

    while missing := max(0, length - len(document()["message"])):
        message = replace(message, body=message.body + b"x" * max(1, missing * 3 // 4 - 3))
    await bench.memory.commit(account, [Upsert(document()["id"], document())])
    return await bench.unsent(account, document()["id"])


async def test_a_message_for_another_app_is_marked_in_one_commit_without_its_content(bench: RelayBench) -> None:
    options = {"subject": "Shipped", "delay": timedelta(days=30), "owner": LONGEST_OWNER}
    entries = [await stage(bench, number, length=1_000, **options) for number in range(100)]

    await relay_of(bench, is_read_by_app=False).relay(entries)

    assert (bench.senders["events"].requests, bench.store.calls) == (1, ["commit"])
    stored = await bench.stored(entries[-1])
    assert stored.keys() == {
        "id",
        "account",
        "type",
        "destination",
        "sequence",
        "key",
        "stagedAt",
        "sentAt",
        "outboxDue",
        "outboxSubject",
    }
    assert len(json.dumps(stored)) == 332
    bench.clock.advance(7 * DAY)
    assert await bench.stored(entries[-1]) is None


@pytest.mark.parametrize(("length", "has_body"), [(MAX_KEPT_LENGTH, True), (MAX_KEPT_LENGTH + 4, False)])
async def test_a_longer_message_keeps_all_but_its_body(bench: RelayBench, length: int, has_body: bool) -> None:
    entry = await stage(bench, length=length, subject="Shipped", session_id="order-7")

    await relay_of(bench).relay([entry])

    expected = entry.message if has_body else replace(entry.message, body=b"")
    assert kept_message(await bench.stored(entry)) == (expected, has_body)


async def test_properties_that_are_too_long_are_not_kept(bench: RelayBench) -> None:
    entry = await stage(bench, properties={"note": "x" * MAX_KEPT_LENGTH})

    await relay_of(bench).relay([entry])

    assert kept_message(await bench.stored(entry)) == (None, False)


async def test_a_kept_message_is_not_sent_again(bench: RelayBench) -> None:
    entry = await stage(bench)
    await relay_of(bench).relay([entry])

    bench.clock.advance(DAY)
    await relay_of(bench).relay([entry], repeated=True)
    await relay_of(bench).sweep()

    assert len(bench.senders["events"].taken) == 1


@pytest.mark.parametrize("days", [0, 30])
async def test_a_message_is_kept_until_seven_days_after_it_is_due(bench: RelayBench, days: int) -> None:
    entry = await stage(bench, delay=timedelta(days=days))
    await relay_of(bench).relay([entry])

    bench.clock.advance((days + 7) * DAY - 1)
    assert await bench.stored(entry)
    bench.clock.advance(1)
    assert await bench.stored(entry) is None


async def test_a_delay_beyond_the_longest_time_to_live_is_marked(bench: RelayBench) -> None:
    entry = await stage(bench, delay=timedelta(days=100 * 365))

    await relay_of(bench).relay([entry])

    assert await bench.waiting() == []


@pytest.mark.parametrize(
    ("account", "commits"),
    [("k" * 900, 1), ("k" * 2048, 2), ("\x01" * 1000, 2)],
    ids=["a long key", "the longest key", "a key with escapes"],
)
async def test_100_marks_of_the_longest_messages_fit(bench: RelayBench, account: str, commits: int) -> None:
    options = {"length": MAX_KEPT_LENGTH, "account": account, "owner": LONGEST_OWNER, "delay": timedelta(days=1)}
    options["subject"] = "\x01" * 200
    entries = [await stage(bench, number, message_id=f"{number:03}" + "\x01" * 125, **options) for number in range(100)]

    await relay_of(bench).relay(entries)

    assert bench.store.calls == ["commit"] * commits
    assert [kept_message(await bench.stored(entry)) for entry in entries] == [(each.message, True) for each in entries]


@pytest.mark.parametrize(("subject", "kept"), [("s" * 100, "s" * 100), ("s" * 101, "s" * 99 + "…"), (None, None)])
async def test_a_sent_message_keeps_the_start_of_its_subject(bench: RelayBench, subject, kept) -> None:
    entry = await stage(bench, subject=subject)
    await relay_of(bench, is_read_by_app=False).relay([entry])
    assert (await bench.stored(entry)).get("outboxSubject") == kept


async def test_the_marks_record_the_order_of_sending_across_partitions(bench: RelayBench) -> None:
    entries = [await stage(bench, number, account=account) for number, account in enumerate("1212")]

    await relay_of(bench).relay(entries)

    times = [(await bench.stored(entry))["sentAt"] for entry in entries]
    assert times == sorted(set(times))


async def test_no_message_is_marked_before_an_earlier_one(bench: RelayBench) -> None:
    entries = [await stage(bench, number) for number in range(101)]
    bench.store.on_commit = [TransientFailure("The database is unavailable.")]

    await relay_of(bench).relay(entries)

    times = [(await bench.stored(entry))["sentAt"] for entry in entries]
    assert times == sorted(times)


@pytest.mark.parametrize(("is_read_by_app", "unmarked"), [(True, 101), (False, 100)])
async def test_a_mark_that_keeps_failing_holds_back_only_those_of_kept_messages(
    bench: RelayBench, is_read_by_app: bool, unmarked: int
) -> None:
    entries = [await stage(bench, number) for number in range(101)]

    async def fail_for_the_first(partition, operations):
        if operations[0].id == entries[0].id:
            raise TransientFailure("The database is unavailable.")
        return await bench.memory.commit(partition, operations)

    bench.store.commit = fail_for_the_first
    with suppress(TransientFailure):
        await relay_of(bench, is_read_by_app=is_read_by_app).relay(entries)

    assert sum(["sentAt" not in await bench.stored(entry) for entry in entries]) == unmarked
