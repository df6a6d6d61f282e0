"""Tests what the Service Bus listener does when a function returns without settling its message."""

import asyncio
import gc
from collections import Counter
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
from azure.servicebus import ServiceBusMessage, ServiceBusReceivedMessage
from azure.servicebus.aio import ServiceBusClient

from local.host import wire
from local.host.app_settings import AppSettings
from local.host.bindings import TriggeredFunction
from local.host.clock import Clock
from local.host.errors import WorkerLost
from local.host.host_json import HostJson, ServiceBusOptions
from local.host.listeners.base import Surroundings
from local.host.listeners.service_bus import service_bus_listener
from local.host.settlement.registry import SettlementRegistry
from local.service_bus import ServiceBus
from tests.support.waiting import eventually

LOCK = 300
QUIET = 0.5
"""Seconds in which a listener that had not stopped would receive another message."""


class Function:
    """Stands in for the worker. It counts its invocations by delivery count, and returns without settling."""

    def __init__(self):
        self.deliveries = Counter()

    async def ready(self):
        pass

    async def invoke(self, function, parameter, value, metadata):
        self.deliveries[int(metadata["DeliveryCount"].json)] += 1
        return wire.Result("invocation", await self.run())

    async def run(self):
        await asyncio.sleep(0)  # This lets the lock renewal start.


@pytest.fixture
async def bus():
    async with ServiceBus.serving({"queues": {"orders": {"lockDuration": f"PT{LOCK}S"}}}) as running:
        yield running


@asynccontextmanager
async def listening(bus, function, messages, **options):
    async with ServiceBusClient.from_connection_string(bus.connection_string) as client:
        await client.get_queue_sender("orders").send_messages([ServiceBusMessage("{}") for _ in range(messages)])
    trigger = {"queueName": "orders", "connection": "Bus"}
    triggered = TriggeredFunction(wire.Function("f", "f", (), None), "serviceBusTrigger", "message", trigger)
    host_json = HostJson(ServiceBusOptions(**{"auto_complete_messages": False, **options}))
    settings = AppSettings({"Bus": bus.connection_string})
    listener = service_bus_listener(
        triggered, Surroundings(function, settings, host_json, SettlementRegistry(), Clock(), "host")
    )
    await listener.start()
    try:
        yield
    finally:
        await listener.stop(timedelta(seconds=1))


def messages_in_memory():
    gc.collect()
    return sum(type(each) is ServiceBusReceivedMessage for each in gc.get_objects())


async def test_without_prefetch_thousands_of_unsettled_messages_free_their_slots_and_come_back(bus):
    function, before = Function(), messages_in_memory()
    async with listening(bus, function, 2000):
        await eventually(lambda: function.deliveries == {1: 2000}, seconds=40)
        bus.advance(LOCK)
        await eventually(lambda: function.deliveries == {1: 2000, 2: 2000}, seconds=40)
        await eventually(lambda: len(asyncio.all_tasks()) < 20)  # A lock renewal that went on would be a task.
        assert messages_in_memory() - before < 20


@pytest.mark.parametrize("slots", [1, 4, 16])
async def test_with_prefetch_unsettled_messages_stop_the_function_for_good(bus, slots, caplog):
    function = Function()
    async with listening(bus, function, 100, prefetch_count=10, max_concurrent_calls=slots):
        await eventually(lambda: function.deliveries.total() >= 10)
        bus.advance(LOCK)
        await asyncio.sleep(QUIET)
        assert function.deliveries == {1: 10}
    assert caplog.text.count("has stopped") == 1


async def test_with_prefetch_a_settlement_returns_credit(bus):
    function = Function()
    async with listening(bus, function, 20, prefetch_count=3, auto_complete_messages=True):
        await eventually(lambda: function.deliveries == {1: 20})


async def test_with_prefetch_a_refused_settlement_returns_credit(bus):
    class Slow(Function):
        async def run(self):
            bus.advance(LOCK)

    function = Slow()
    async with listening(bus, function, 1, prefetch_count=1, auto_complete_messages=True):
        await eventually(lambda: function.deliveries[3])


async def test_with_prefetch_a_lost_worker_uses_no_credit(bus):
    """A dead worker simulates a lost instance, whose successor has a new link."""

    class Dying(Function):
        async def run(self):
            raise WorkerLost("killed")

    function = Dying()
    async with listening(bus, function, 5, prefetch_count=1):
        await eventually(lambda: function.deliveries == {1: 5})
