"""Events that carry a whole state: the newest stays, without a marker."""

import asyncio
import json
from datetime import UTC, datetime, timedelta
from itertools import permutations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import (
    Conflict,
    Create,
    Delivery,
    IdempotentConsumer,
    Malformed,
    Processed,
    Reason,
    Rejected,
    Stale,
    State,
    TransientFailure,
)
from shared.stores.memory import MemoryStore
from tests.simulation.database import without_waiting
from tests.support.clock import ManualClock
from tests.support.consumers import latest_state_consumer
from tests.support.counter import kinds
from tests.support.faulty_store import FaultyStore
from tests.support.time_zones import INDIA, in_time_zone


def price(version: int, *, sku: str = "a", raw: bytes | None = None) -> Delivery:
    """An event that says what an article costs."""
    body = raw if raw is not None else json.dumps({"sku": sku, "price": f"{version}.00", "version": version}).encode()
    return Delivery(source="prices", message_id=None, body=body, partition_key=sku)


class Shop:
    """A store and the consumers of several workers."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.memory = MemoryStore(partition_property="sku", clock=self.clock)
        self.store = FaultyStore(self.memory)

    def worker(self) -> IdempotentConsumer[dict[str, Any]]:
        def parse(delivery: Delivery) -> dict[str, Any]:
            try:
                return dict(json.loads(delivery.body))
            except ValueError:
                raise Malformed("no JSON") from None

        return latest_state_consumer(
            name="price_changed",
            parse=parse,
            partition=lambda delivery: delivery.partition_key,
            state=lambda said: State({"id": "price", "price": said["price"]}, said["version"]),
            store=self.store,
            clock=self.clock,
            random=lambda: 0.5,
        )

    async def price(self, sku: str = "a") -> str | None:
        found = await self.memory.read(sku, "price")
        return found.body["price"] if found else None


async def test_a_known_thing_costs_one_write_and_what_is_not_newer_one_read() -> None:
    """Without looking: version and etag of the last write are remembered."""
    shop = Shop()
    worker = shop.worker()
    for version, kind, call in (
        (1, Processed, "commit"),
        (2, Processed, "commit"),
        (2, Stale, "read"),
        (1, Stale, "read"),
    ):
        shop.store.calls.clear()
        assert kinds(await worker.consume_all([price(version)])) == [kind]
        assert shop.store.calls == [call]


async def test_of_a_batch_the_newest_is_written_once() -> None:
    """Whatever the order in which they come."""
    for order in permutations((1, 2, 3)):
        shop = Shop()
        outcomes = await shop.worker().consume_all([price(version) for version in order])
        assert [type(outcome) is Processed for outcome in outcomes] == [version == 3 for version in order]
        assert (shop.store.calls, await shop.price()) == (["commit"], "3.00")


async def test_an_old_event_on_another_worker_changes_nothing() -> None:
    """It looks, and finds something newer; a new one replaces just what it has seen."""
    shop = Shop()
    one, other = shop.worker(), shop.worker()
    await one.consume_all([price(2)])
    assert kinds(await other.consume_all([price(1)])) == [Stale]
    assert kinds(await other.consume_all([price(3)])) == [Processed]
    assert kinds(await one.consume_all([price(4)])) == [Processed]
    assert await shop.price() == "4.00"


@pytest.mark.parametrize("step", ["lose the answer", TransientFailure("down")])
async def test_an_outage_loses_and_doubles_nothing(step: Any) -> None:
    """Whether the write went through or not."""
    shop = Shop()
    shop.store.on_commit = [step]
    assert kinds(await shop.worker().consume_all([price(1)])) == [Processed]
    assert await shop.price() == "1.00"


async def test_what_cannot_be_read_stops_no_neighbour() -> None:
    """Rejected with its reason."""
    shop = Shop()
    rejected, processed = await shop.worker().consume_all([price(1, raw=b"x"), price(1, sku="b")])
    assert isinstance(rejected, Rejected)
    assert rejected.reason is Reason.MALFORMED
    assert isinstance(processed, Processed)


async def test_a_document_of_something_else_is_left_alone() -> None:
    """It has no version, so no event of this kind has written it."""
    shop = Shop()
    await shop.memory.commit("a", [Create("price", {"id": "price", "price": "by hand"})])
    (outcome,) = await shop.worker().consume_all([price(1)])
    assert isinstance(outcome, Rejected)
    assert (outcome.reason, await shop.price()) == (Reason.IDENTITY_MISMATCH, "by hand")


def test_a_time_is_a_version() -> None:
    """To the microsecond, whatever its zone."""
    noon = datetime(2026, 1, 31, 12, tzinfo=UTC)
    later = noon + timedelta(microseconds=1)
    assert State({}, later).order == State({}, noon).order + 1 < 2**53


def test_a_time_without_an_offset_is_utc_on_every_machine() -> None:
    noon = datetime(2026, 1, 31, 12, tzinfo=UTC)
    with in_time_zone(INDIA):
        order = State({}, noon.replace(tzinfo=None)).order
    assert order == State({}, noon).order == 1_769_860_800_000_000


@given(st.lists(st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 9)), min_size=1, max_size=5), max_size=6))
def test_the_newest_of_all_stays(batches: list[list[tuple[str, int]]]) -> None:
    """Whatever comes, in whatever batches, to either of two workers, again and again."""
    shop = Shop()
    workers = [shop.worker(), shop.worker()]
    highest: dict[str, int] = {}
    for turn, batch in enumerate(batches):
        for sku, version in batch:
            highest[sku] = max(highest.get(sku, 0), version)

        async def run(worker: IdempotentConsumer[Any] = workers[turn % 2], batch: Any = batch) -> None:
            await worker.consume_all([price(version, sku=sku) for sku, version in batch])

        asyncio.run(run())
    for sku, version in highest.items():
        assert without_waiting(shop.price(sku)) == f"{version}.00"


class UniqueKeyStore(FaultyStore):
    """Refuses every write while `is_taken`, as if another document had its unique value."""

    is_taken = False
    refused = 0

    async def commit(self, partition, operations):
        if self.is_taken:
            self.refused += 1
            assert self.refused < 50, "The write is repeated without a limit."
            raise Conflict("The unique key is taken.", index=0)
        return await super().commit(partition, operations)


@pytest.mark.parametrize("exists", [False, True], ids=["create", "update"])
async def test_a_state_that_violates_a_unique_key_is_rejected(exists):
    def state(version):
        return Delivery(
            source="prices", message_id=None, partition_key="a", body=b'{"price": 3, "version": %d}' % version
        )

    shop = Shop()
    shop.store = UniqueKeyStore(shop.memory)
    worker = shop.worker()
    if exists:
        await worker.consume(state(1))

    shop.store.is_taken = True
    outcome = await worker.consume(state(2))
    assert (outcome.reason, shop.store.refused) == (Reason.ALREADY_EXISTS, 7)
