"""A decision that no conditional write checks is not made on what a lagging replica shows."""

import asyncio
from copy import deepcopy
from dataclasses import replace

import pytest
from pydantic import BaseModel, Field

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import (
    Conflict,
    Duplicate,
    Effect,
    OutboxMessage,
    Processed,
    Reason,
    Refused,
    SessionSettings,
    TransientFailure,
    Upsert,
    Versions,
)
from tests.support.counter import Bench, delivery
from tests.support.faulty_store import FaultyStore
from tests.support.relaying import EVENTS


class Replica(FaultyStore):
    """After `fall_behind`, a read without a bookmark finds the documents as they were then."""

    behind = None

    def fall_behind(self):
        self.behind = deepcopy(self.inner)

    async def latest_bookmark(self, partition):
        self.calls.append("latest_bookmark")
        return "latest"

    async def read(self, partition, id, *, bookmark=None):
        current = await super().read(partition, id, bookmark=bookmark)
        return await self.behind.read(partition, id) if self.behind and not bookmark else current


@pytest.fixture
def bench():
    bench = Bench()
    bench.store = Replica(bench.memory)
    return bench


async def move(bench):
    await bench.memory.commit("1", [Upsert("address", {"city": "Rome"})])


async def show_an_old_address(bench):
    await bench.memory.commit("1", [Upsert("address", {"city": "Oslo"})])
    bench.store.fall_behind()
    await move(bench)


async def test_a_read_after_a_call_is_confirmed_if_the_handler_writes_nothing(bench):
    async def handler(message, work):
        await work.effect("mail", lambda _: asyncio.sleep(0), request=None)
        return (await work.get("address"))["city"]

    await show_an_old_address(bench)
    consumer = bench.consumer(handler=handler, effects=[Effect(name="mail")])
    assert await consumer.consume(delivery()) == Processed("Rome")


async def test_a_read_that_was_confirmed_before_a_call_may_change_during_it(bench):
    async def handler(message, work):
        city = (await work.get("address"))["city"]
        await work.effect("mail", lambda _: move(bench), request=city)
        return city

    await bench.memory.commit("1", [Upsert("address", {"city": "Oslo"})])
    consumer = bench.consumer(handler=handler, effects=[Effect(name="mail")])
    assert await consumer.consume(delivery()) == Processed("Oslo")


async def test_a_rejection_after_a_call_does_not_rest_on_an_outdated_read(bench):
    async def handler(message, work):
        await work.effect("quote", lambda _: asyncio.sleep(0), request=None)
        if (await work.get("address"))["city"] == "Oslo":
            raise Refused("We do not ship to Oslo.")

    await show_an_old_address(bench)
    consumer = bench.consumer(handler=handler, effects=[Effect(name="quote", repeatable=True)])
    assert await consumer.consume(delivery()) == Processed(None)


async def test_an_exception_that_an_outdated_read_has_caused_does_not_count_as_a_failure(bench):
    async def handler(message, work):
        return {"Rome": "south"}[(await work.get("address"))["city"]]

    await show_an_old_address(bench)
    assert await bench.consumer(handler=handler).consume(delivery(), retry_budget=0) == Processed("south")


async def test_an_outage_does_not_run_the_handler_again_for_an_outdated_read(bench):
    cities = []

    async def handler(message, work):
        cities.append((await work.get("address"))["city"])
        raise TransientFailure("The map service is down.")

    await show_an_old_address(bench)
    with pytest.raises(TransientFailure, match="map service"):
        await bench.consumer(handler=handler).consume(delivery(), retry_budget=0)
    assert cities == ["Oslo"]


@pytest.mark.parametrize(
    "write",
    [
        lambda work: work.upsert({"id": "label"}),
        lambda work: work.publish(OutboxMessage(destination="events", body=b"sent")),
    ],
    ids=["a document", "a message"],
)
async def test_the_reads_of_a_handler_that_writes_are_checked_only_by_its_commit(bench, write):
    async def handler(message, work):
        await work.get("address")
        write(work)

    await bench.consumer(handler=handler, publishes=[EVENTS]).consume(delivery())
    assert bench.store.calls == ["read", "latest_bookmark", "read_many", "commit"]


async def test_a_version_counter_needs_no_confirmation_although_the_handler_writes_nothing(bench):
    async def handler(message, work): ...

    await bench.consumer(handler=handler, versions=Versions(lambda _: 1, entity=lambda _: "order")).consume(delivery())
    assert bench.store.calls == ["read", "commit"]


async def test_a_message_waits_behind_a_gap_of_its_partition_that_the_replica_does_not_show(bench):
    consumer = bench.consumer(sessions=SessionSettings(3))
    await consumer.consume(replace(delivery(raw=b"{", message_id="a1"), session_id="a"))
    bench.store.fall_behind()
    await consumer.consume(delivery(raw=b"{", message_id="of no session"))

    outcome = await consumer.consume(replace(delivery(message_id="b1"), session_id="b"))
    assert outcome.reason is Reason.BLOCKED


class Deposit(BaseModel):
    number: str
    amount: int


class SmallDeposit(Deposit):
    amount: int = Field(le=1)


async def test_a_copy_that_a_stricter_model_refuses_is_a_duplicate_although_the_replica_lacks_its_marker(bench):
    def consumer_of(model):
        app = IdempotentApp(database="bank")
        accounts = app.container("accounts", partition_key="/account")

        @app.on_queue("accounts", container=accounts, partition=lambda _: "1", identity="number")
        async def deposit(message: model, work): ...

        return Runtime(app, {}, Adapters(store=lambda _: bench.store, clock=bench.clock)).consumers["accounts"].consumer

    message = delivery({"number": "7", "amount": 5})
    bench.store.fall_behind()
    await consumer_of(Deposit).consume(message)

    assert isinstance(await consumer_of(SmallDeposit).consume(message), Duplicate)


async def test_a_request_waits_after_a_conflict_that_neither_of_its_markers_explains_yet(inbox):
    inbox.store.on_commit = [Conflict("409", index=0, bookmark=None)]

    with pytest.raises(TransientFailure, match="not yet readable"):
        await inbox.consumer(needs_request_marker=bool).consume(delivery(), retry_budget=0)
