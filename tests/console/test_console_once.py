"""Tests what the console shows of `once` functions."""

import re
from contextlib import AsyncExitStack

from aiohttp.test_utils import TestClient, TestServer
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient
from azure.storage.queue.aio import QueueClient

from shared.console.auth import Auth
from shared.console.server import site
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.parking.storage_account import API_VERSION
from tests.operations.failed_messages.once.test_once_commands import shop  # noqa: F401
from tests.support.console import Console


def cells_of(name, page):
    row = re.search(f'<th scope="row">{name}</th>(.*?)</tr>', page, re.DOTALL)[1]
    return re.findall(r"<td[^>]*>(.*?)</td>", row, re.DOTALL)


async def test_each_once_function_has_a_row_with_its_throughput_and_backlog(shop):  # noqa: F811
    settings, auth = shop.cli.settings, Auth()
    async with AsyncExitStack() as opened:
        services = Services.of(shop.app, Target("the test", settings))
        opened.push_async_callback(services.close)
        client = await opened.enter_async_context(TestClient(TestServer(site(services, auth))))
        await client.get("/", params={"token": auth.token})
        console = Console(client, auth)
        assert cells_of("mail", await console.get("/"))[::3] == ["0", "none"]

        await shop.deliver("mail", id="a")
        await shop.deliver("refund", id="a")
        async with QueueClient.from_connection_string(
            settings["AzureWebJobsMail"], settings["InvoiceQueue"], api_version=API_VERSION
        ) as queue:
            await queue.send_message("waiting")
        async with ServiceBusClient.from_connection_string(settings["Bus"]) as bus:
            await bus.get_queue_sender("refunds").send_messages(ServiceBusMessage("{}", message_id="next-refund"))
        page = await console.get("/")
        assert "Incomplete" not in page
        assert [cells_of(name, page)[0] for name in ("mail", "refund", "item")] == ["0.2", "0.2", "0"]
        assert cells_of("mail", page)[3].startswith("waiting for")
        assert "next-refund" in await console.follow(page, "waiting for")
