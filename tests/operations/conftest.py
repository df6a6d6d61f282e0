"""Provides the `hotel` fixture, which runs the test app in tests/support/hotel.py without a Functions host.

Local Service Bus and Cosmos DB servers run in the test process. All tests share one Azurite.
"""

import json
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pkgutil import resolve_name

import aiohttp
import pytest_asyncio
from azure.data.tables.aio import TableServiceClient
from azure.servicebus import ServiceBusMessage

from local.cosmos.service import Cosmos
from local.service_bus import ServiceBus
from local.stack.azurite import start_azurite
from local.stack.launcher import Launcher
from shared.app import declarations_of
from shared.idempotency import Delivery, Reason
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.transports.parking import ParkedEvent, Position
from tests.support.hotel import app
from tests.support.terminal import Terminal

TIME_TO_LIVE = declarations_of(app).topology.queue("bookings").default_message_time_to_live


@dataclass
class Hotel:
    services: Services
    cli: Terminal
    bus: ServiceBus
    cosmos: Cosmos

    @property
    def rooms(self):
        return self.services.runtime.stores["rooms"]

    async def nights(self, room: str) -> int:
        total = await self.rooms.read(room, "total")
        return total.body["nights"] if total else 0

    async def deliver(self, body: bytes, id: str, consumer: str = "bookings", **fields):
        """Pass a message directly to its consumer, and return the outcome."""
        delivery = replace(Delivery(source=consumer, message_id=id, body=body), **fields)
        return await self.services.consumers[consumer].consumer.consume(delivery)

    async def dead_letter(self, *messages: ServiceBusMessage, queue: str = "bookings") -> None:
        """Dead-letter messages by letting them expire. The CLI lists them as `<queue>:1`, `<queue>:2` and so on."""
        async with self.services.service_bus().get_queue_sender(queue) as sender:
            for start in range(0, len(messages), 500):
                await sender.send_messages(messages[start : start + 500])
        self.bus.advance(TIME_TO_LIVE.total_seconds() + 1)

    def counts(self, queue: str = "bookings") -> tuple[int, int]:
        """Return the numbers of active and dead-lettered messages."""
        counts = self.bus.statistics()["queues"][queue]
        return counts["active"], counts["dead_letter"]

    async def queued(self, queue: str = "bookings", **options):
        async with self.services.service_bus().get_queue_receiver(queue, **options) as receiver:
            return await receiver.peek_messages(100, sequence_number=1)

    async def park(
        self, body: bytes, id: str, consumer: str = "portal", description: str = "No.", reason=Reason.REFUSED, **fields
    ) -> str:
        """Store a webhook event in the table of rejected events, and return the name that CLI commands use for it."""
        delivery = Delivery(source="/portal", message_id=id, body=body, meaning=("booked", ""), **fields)
        position = Position(hub="http/portal", partition="webhook", sequence_number=0)
        before = await ParkedEvents(self.services).find(Selection())
        await self.services.runtime.parking.park(
            ParkedEvent(consumer=consumer, position=position, delivery=delivery, reason=reason, description=description)
        )
        [parked] = set(await ParkedEvents(self.services).find(Selection())) - set(before)
        return parked.name


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def azurite(tmp_path_factory):
    """Store the data on disk, where queue messages share a few files.

    In memory, Azurite frees each deleted message separately, once a minute. After a test with a thousand messages,
    it then responds to nothing for over ten seconds, and another test's request times out.
    """
    folder = tmp_path_factory.mktemp("azurite")
    async with AsyncExitStack() as exits:
        session = await exits.enter_async_context(aiohttp.ClientSession())
        launcher = Launcher(exits, session, folder)
        yield (await start_azurite(launcher, (0, 0, 0), data=folder, check_api_version=True)).connection_string


@pytest_asyncio.fixture
async def hotel(azurite, tmp_path, request):
    """Run the hotel test app on local services. To run another app, set `APP = "module:name"` in the test module."""
    async with hotel_for(getattr(request.module, "APP", "tests.support.hotel:app"), azurite, tmp_path) as running:
        yield running


@asynccontextmanager
async def hotel_for(name, azurite, folder, **further_settings):
    """Run the app `name` on empty services, for a test that needs them more than once."""
    declarations = declarations_of(resolve_name(name))
    (topology := folder / "topology.json").write_text(json.dumps(declarations.topology.to_json()))
    async with TableServiceClient.from_connection_string(azurite) as tables:
        async for table in tables.list_tables():
            await tables.delete_table(table.name)
        for table_name in declarations.tables:
            await tables.create_table(table_name)
    async with ServiceBus.serving(topology) as bus, Cosmos.serving(topology=topology, routing_gateway=True) as cosmos:
        settings = {
            "ServiceBusConnection": bus.connection_string,
            "CosmosConnection": cosmos.connection_string,
            "AzureWebJobsStorage": azurite,
            **further_settings,
        }
        services = Services.of(declarations, Target("the test", settings))
        try:
            yield Hotel(services, Terminal(folder, settings, name), bus, cosmos)
        finally:
            await services.close()
