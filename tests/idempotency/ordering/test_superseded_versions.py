"""A strict version counts although its handler raises `Superseded`."""

from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import Effect, Processed, Reason, Stale, Superseded, TransientFailure, Versions
from shared.idempotency.config.sessions import SessionSettings
from shared.idempotency.ordering.backlog import Address
from shared.idempotency.ordering.session_changes import give_up_first
from tests.support.counter import delivery, kinds, parse

STRICT = Versions(lambda delivery: parse(delivery)["version"], entity=lambda _: "order", strict=True)


def step(version, **fields):
    return delivery({"version": version, **fields}, message_id=f"step-{version}")


async def apply(message, work):
    work.create({"id": work.delivery.message_id})
    if message.get("is_outdated"):
        raise Superseded("The order is closed.")


async def stored_ids(bench):
    return sorted(document.id for document in await bench.memory.find("1", {}, limit=10))


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize("line", [None, SessionSettings(10)], ids=["no session", "session"])
async def test_the_next_version_runs_and_the_dropped_one_writes_nothing(bench, is_batch, line):
    consumer = bench.consumer(handler=apply, versions=STRICT, sessions=line)
    steps = [step(1, is_outdated=True), step(2), step(3, is_outdated=True), step(4)]
    batches = [steps] if is_batch else [[message] for message in steps]

    outcomes = [outcome for batch in batches for outcome in await consumer.consume_all(batch, retry_budget=0)]
    assert outcomes == [Stale("The order is closed."), Processed(None)] * 2
    assert await stored_ids(bench) == ["step-2", "step-4"]


@pytest.mark.parametrize("fault", ["lose the answer", TransientFailure("The database is down.")])
async def test_the_message_ends_only_once_its_version_is_counted(inbox, fault):
    consumer = inbox.consumer(handler=apply, versions=STRICT)
    inbox.store.on_commit = [fault]

    assert isinstance(await consumer.consume(step(1, is_outdated=True)), Stale)
    assert isinstance(await consumer.consume(step(2), retry_budget=0), Processed)


async def test_another_message_that_takes_the_version_first_is_not_overwritten(inbox):
    other = delivery({"version": 1}, message_id="other")
    inbox.store.on_commit = [lambda: inbox.consumer(handler=apply, versions=STRICT).consume(other)]

    outcome = await inbox.consumer(handler=apply, versions=STRICT).consume(step(1, is_outdated=True))
    assert outcome.reason is Reason.FINGERPRINT_MISMATCH


async def test_a_plain_version_is_not_counted(inbox):
    consumer = inbox.consumer(handler=apply, versions=Versions(STRICT.of, entity=STRICT.entity))
    assert kinds([await consumer.consume(step(5, is_outdated=True)), await consumer.consume(step(4))]) == [
        Stale,
        Processed,
    ]


async def test_a_version_is_not_counted_while_its_call_is_unaccounted(inbox):
    async def charge(key): ...

    async def charge_and_apply(message, work):
        await work.effect("charge", charge, request=message)
        await apply(message, work)

    consumer = inbox.consumer(handler=charge_and_apply, versions=STRICT, effects=[Effect(name="charge")])
    assert (await consumer.consume(step(1, is_outdated=True))).reason is Reason.UNACCOUNTED
    with pytest.raises(TransientFailure, match="Version 1 has not arrived"):
        await consumer.consume(step(2), retry_budget=0)


async def test_the_copy_of_a_message_that_was_given_up_is_dropped_without_waiting_for_its_version(inbox):
    consumer = inbox.consumer(handler=apply, versions=STRICT, sessions=SessionSettings(10))
    await consumer.consume(delivery(raw=b"{", message_id="step-2"))
    await give_up_first(inbox.memory, Address("add", "1"), "step-2", inbox.clock.now())

    copy = replace(step(2), enqueued_at=inbox.clock.now() - timedelta(seconds=1))
    assert await consumer.consume(copy, retry_budget=0) == Stale("An operator has given up this message.")
