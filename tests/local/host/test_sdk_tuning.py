"""The host's patches to the AMQP clients, against the real SDK."""

import asyncio
import ssl
from asyncio import sleep
from importlib import import_module
from unittest.mock import Mock

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.host.listeners import sdk_tuning
from local.service_bus import ServiceBus
from tests.local.service_bus.conftest import QUEUE, TOPOLOGY


async def test_a_local_connection_loads_no_certificates_and_never_sleeps(monkeypatch):
    sdk_tuning.apply()
    async with ServiceBus.serving(TOPOLOGY) as bus:
        client = ServiceBusClient.from_connection_string(bus.connection_string)
        monkeypatch.setattr(ssl.SSLContext, "load_verify_locations", load := Mock())
        monkeypatch.setattr(asyncio, "sleep", lambda seconds: sleep(20 if seconds else 0))  # longer than the timeout
        async with asyncio.timeout(10), client, client.get_queue_sender(QUEUE, socket_timeout=10) as sender:
            await sender.send_messages(ServiceBusMessage("one"))
        assert (bus.statistics()["queues"][QUEUE]["active"], load.call_count) == (1, 0)


@pytest.mark.parametrize("sdk", ["servicebus", "eventhub"])
def test_a_connection_with_tls_still_verifies_the_server(sdk):
    sdk_tuning.apply()
    transport = import_module(f"azure.{sdk}._pyamqp.aio._transport_async").AsyncTransport("localhost")
    context = transport._build_ssl_opts({"server_hostname": "localhost"})
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
