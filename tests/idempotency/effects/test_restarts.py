"""A worker that ends while a message waits for its retry leaves no finished call in doubt."""

import asyncio
from contextlib import suppress

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Effect, Refused, TransientFailure, UnitOfWork
from shared.stores.memory import MemoryStore
from tests.support.effect_bench import LoopClock, virtual_time
from tests.support.virtual_host import VirtualHost, now

MESSAGE = {"order": "o1", "n": 1}
SOURCES = {
    "queue": ("on_queue", {}, lambda host: host.deliver(MESSAGE)),
    "session": ("on_queue", {"sessions": True}, lambda host: host.deliver(MESSAGE, session="visit-7")),
    "hub": ("on_event_hub", {}, lambda host: host.read_batch([MESSAGE])),
}


class Database(MemoryStore):
    def __init__(self):
        super().__init__("order", clock=LoopClock())
        self.writes = 0
        self.is_down = False

    async def read(self, partition, id, **options):
        if self.is_down:
            raise TransientFailure("The database is down.")
        return await super().read(partition, id, **options)

    async def commit(self, partition, operations):
        self.writes += 1
        return await super().commit(partition, operations)


class Shop:
    """Its handler makes some calls, whose provider has no look-up, and then needs a warehouse."""

    def __init__(self, source, calls, *, warehouse_is_back, loses_database=False):
        self.calls = []
        self.database = Database()
        decorator, options, self._deliver = SOURCES[source]
        app = IdempotentApp(database="shop")
        effects = [Effect(name=name) for name in ("charge", "ship", "declined")]
        options = options | {"container": app.container("orders", partition_key="/order"), "partition": "order"}

        @getattr(app, decorator)("checkouts", effects=effects, **options)
        async def check_out(message: dict, work: UnitOfWork) -> None:
            receipts = []
            for name in calls:
                with suppress(Refused):
                    receipts.append(await work.effect(name, self._provider(name), request=message))

            if loses_database:
                self.database.is_down = True
                await work.get("stock")
            if now() < warehouse_is_back:
                raise TransientFailure("The warehouse does not respond.")
            work.create({"id": "paid", "receipts": receipts})

        self.host = VirtualHost(app, store=self.database)

    def _provider(self, name):
        async def call(_key):
            self.calls.append(name)
            if name == "declined":
                raise Refused("The card was declined.")
            return f"{name}-1"

        return call

    async def run(self, seconds=None):
        """Deliver the message until it has ended, or until its worker ends after so many seconds."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._deliver(self.host), seconds)
        self.host.restart()


@pytest.mark.parametrize("calls", [["charge"], ["charge", "ship"], ["declined"]], ids=str)
@pytest.mark.parametrize("source", SOURCES)
@virtual_time
async def test_the_next_worker_uses_the_outcome_of_each_finished_call(source, calls):
    shop = Shop(source, calls, warehouse_is_back=20)

    await shop.run(seconds=10)
    await shop.run()

    assert shop.host.set_aside == {}
    assert shop.calls == calls
    paid = await shop.database.read("o1", "paid")
    assert paid.body["receipts"] == [f"{name}-1" for name in calls if name != "declined"]


@pytest.mark.parametrize(("warehouse_is_back", "more_writes"), [(0, 0), (10, 1)])
@pytest.mark.parametrize("calls", [["charge"], ["charge", "ship"]], ids=str)
@pytest.mark.parametrize("source", SOURCES)
@virtual_time
async def test_that_costs_one_write_and_only_after_a_failure(source, calls, warehouse_is_back, more_writes):
    shop = Shop(source, calls, warehouse_is_back=warehouse_is_back)
    await shop.run()
    assert shop.database.writes == len(calls) + 1 + more_writes


@virtual_time
async def test_a_failure_of_the_database_causes_no_further_write():
    shop = Shop("queue", ["charge"], warehouse_is_back=0, loses_database=True)
    await shop.run(seconds=10)
    assert shop.database.writes == 1
