"""Runs example apps in Microsoft's Python worker, using the installed wheel and this project's host.json."""

import json
import runpy
import shutil
from contextlib import aclosing, asynccontextmanager

import aiohttp
import pytest
from azure.eventhub import EventData
from azure.servicebus import ServiceBusMessage

from local.stack import Stack
from shared.app import Runtime
from shared.parking.reading import ParkedRows
from tests.support.waiting import eventually_equal

from .conftest import APPS, ROOT


@pytest.fixture
def running(installed, tmp_path):
    @asynccontextmanager
    async def start(file, declared_in, topology=None):
        """Run `file` as a function app, and yield the local services and a `Runtime` for reading the app's data.

        `topology` is a file that lists the queues, topics, event hubs and containers for the local services to create.
        The running app is not given this file. By default, the list comes from the app in the file `declared_in`.
        """
        app = runpy.run_path(APPS / declared_in)["app"]
        shutil.copy(APPS / file, tmp_path / "function_app.py")
        shutil.copy(ROOT / "host.json", tmp_path)
        (tmp_path / installed.name).symlink_to(installed)
        derived = tmp_path / "entities.json"
        derived.write_text(json.dumps(app.declarations.topology.to_json()))
        async with (
            Stack.running(
                app_dir=tmp_path, topology=topology or derived, azurite=True, logs=tmp_path / "logs"
            ) as stack,
            aclosing(Runtime(app, stack.services.settings())) as runtime,
        ):
            yield stack, runtime

    return start


async def send_twice(stack, runtime, queue, bodies):
    """Send the messages twice, and return how many the app completed and dead-lettered.

    The copies arrive after the broker's duplicate detection window, so the app has to detect them.
    """

    async def waiting():
        return sum(each.waiting for each in (await stack.service_bus.statistics()).values())

    async with runtime.clients.brokers.service_bus().client().get_queue_sender(queue) as sender:
        for _ in range(2):
            await stack.service_bus.advance_clock(601)
            await sender.send_messages([ServiceBusMessage(body, message_id=id) for id, body in bodies.items()])
            await eventually_equal(waiting, 0)
    counts = (await stack.service_bus.statistics())[queue]
    return counts.completed, counts.dead_letter


async def test_bank_example_applies_and_publishes_a_duplicated_deposit_once(running):
    async with running("bank.py", "bank.py") as (stack, runtime):
        assert await send_twice(stack, runtime, "deposits", {"m1": '{"account_id": "a", "cents": 5}'}) == (2, 0)
        assert (await runtime.stores["accounts"].read("a", "balance")).body["cents"] == 5

        async def published():
            return (await stack.service_bus.topics())["account-events"].sent

        await eventually_equal(published, 1)


async def test_the_hotel_applies_each_message_once(running):
    async with running("hotel.py", "hotel.py", None) as (stack, runtime), aiohttp.ClientSession() as http:
        stays = {"b1": 2, "b2": 1, "refused": 0, "malformed": "many"}
        bodies = {
            id: json.dumps({"booking_id": id, "nights": nights, "price": "80.10"}) for id, nights in stays.items()
        }
        assert await send_twice(stack, runtime, "bookings", bodies) == (4, 4)

        sales = [EventData(body) for body in (*['{"amount": "1.10"}'] * 3, "not JSON")]
        for sale, id in zip(sales, ("s1", "s1", "s2", "s3"), strict=True):
            sale.message_id = id
        async with runtime.clients.brokers.event_hubs().client("minibar") as producer:
            await producer.send_batch(sales, partition_key="b1")

        for replayed in (None, "true"):
            url = f"{stack.host.url}/api/bookings/b1/wishes"
            async with http.post(url, json={"text": "quiet"}, headers={"Idempotency-Key": "w1"}) as response:
                assert (response.status, await response.json()) == (201, {"noted": "quiet"})
                assert response.headers.get("Idempotent-Replayed") == replayed

        store, storage = runtime.stores["bookings"], runtime.clients.storage()
        runtime.on_close(storage.close)

        async def results():
            bill = await store.read("b1", "bill")
            return {
                "bill": bill and bill.body["total"],
                "receipts": [id for id in stays if await store.read(id, "charge")],
                "charges": len(await stack.payments.books()),
                "parked": len([row async for row in ParkedRows(storage).all()]),
            }

        await eventually_equal(results, {"bill": "2.20", "receipts": ["b1", "b2"], "charges": 2, "parked": 1})


def test_the_hotel_takes_at_most_sixty_lines_of_code():
    assert sum(map(bool, (APPS / "hotel.py").read_text().splitlines())) <= 60
