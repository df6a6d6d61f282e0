"""Sends the frames that Microsoft.Azure.Amqp sends for the Service Bus and Event Hubs clients for .NET.

Each link has its own session. Requests are pre-settled, with an empty delivery tag and a string id.
.NET casts decoded values without converting them, so tests compare exact types: a plain `int` is an AMQP long.
"""

import itertools
from contextlib import asynccontextmanager

from local.amqp import Message, Section, encode_section
from local.amqp.frames import Protocol, protocol_header
from local.amqp.performatives import (
    Attach,
    Begin,
    Disposition,
    Flow,
    Open,
    SaslInit,
    SaslMechanisms,
    SaslOutcome,
    Transfer,
)
from local.amqp.states import decode_state, encode_outcome
from local.amqp.values import Described, Int, Symbol, Timestamp, UByte, UInt

from ..amqp.client import SOURCE_CODE, TARGET_CODE, connected

ZERO = UInt(0)
WINDOWS = {"next_outgoing_id": UInt(1), "incoming_window": UInt(5000), "outgoing_window": UInt(5000)}


def types(mapping):
    return {name: type(value) for name, value in mapping.items()}


def fields(mapping):
    return {Symbol(name): value for name, value in (mapping or {}).items()}


class Receiver:
    """A receiving link and its session."""

    def __init__(self, wire, channel):
        self._wire = wire
        self._channel = channel
        self._received = 0

    def send(self, performative, payload=b""):
        self._wire.send(performative, payload, channel=self._channel)

    def grant(self, *, drain=False):
        count = UInt(self._received)
        self.send(
            Flow(**WINDOWS, next_incoming_id=count, handle=ZERO, delivery_count=count, link_credit=UInt(1), drain=drain)
        )

    async def receive(self):
        self.grant()
        transfer, payload = await self._wire.expect_frame(Transfer)
        self._received += 1
        return transfer, Message.parse(payload)

    async def settle(self, transfer, outcome):
        self.send(Disposition(role=True, first=transfer.delivery_id, state=encode_outcome(outcome), batchable=True))
        response = await self._wire.expect(Disposition)
        assert (response.first, response.settled) == (transfer.delivery_id, True)
        return decode_state(response.state)


class Connection:
    """An open connection. Channel 0 belongs to the test's producer."""

    def __init__(self, wire, port):
        self.wire = wire
        self._port = port
        self._channels = itertools.count(1)

    async def produce(self, address, *messages):
        await self.wire.attach_sender(address)
        for number, message in enumerate(messages):
            self.wire.send_message(message, delivery_id=number)
            await self.wire.expect(Disposition)

    async def listen(self, path, **options):
        """Authorize and request a link. The caller reads the broker's attach, which may be delayed."""
        claim = {"type": "servicebus.windows.net:sastoken", "name": f"amqp://localhost:{self._port}{path}"}
        status, _ = await self.request("$cbs", "put-token", "SharedAccessSignature x", **claim, expiration=Timestamp(1))
        assert status["status-code"] == 202
        return await self._attach(path, **options)

    async def request(self, node, operation, body=None, **properties):
        """The application properties and body of the response."""
        link = await self._attach(node, settled=True)
        await self.wire.expect(Attach)
        ends = {"source": Described(SOURCE_CODE, []), "target": Described(TARGET_CODE, [node])}
        link.send(Attach(name="duplex:sender", handle=UInt(1), role=False, snd_settle_mode=UByte(1), **ends))
        await self.wire.expect(Attach)
        await self.wire.expect(Flow)
        request = Message(
            properties=encode_section(Section.PROPERTIES, ["request1", None, None, None, "client"]),
            application_properties=encode_section(
                Section.APPLICATION_PROPERTIES, {"operation": operation} | properties
            ),
            body=b"" if body is None else encode_section(Section.VALUE, body),
        )
        link.send(Transfer(handle=UInt(1), delivery_id=ZERO, delivery_tag=b"", settled=True), request.encode())
        _, response = await link.receive()
        status = response.application_properties_map()
        assert response.properties_list()[5] == "request1"
        assert types(status).items() >= {"status-code": Int, "statusCode": Int, "status-description": str}.items()
        return status, response.body_value()

    async def _attach(self, address, *, settled=False, filters=None, properties=None, capabilities=None):
        channel = next(self._channels)
        link = Receiver(self.wire, channel)
        link.send(Begin(**WINDOWS, properties={}))
        assert (await self.wire.expect(Begin)).remote_channel == channel
        link.send(
            Attach(
                name=f"receiver:{channel}",
                handle=ZERO,
                role=True,
                snd_settle_mode=UByte(1) if settled else None,
                rcv_settle_mode=None if settled else UByte(1),
                source=Described(SOURCE_CODE, [address, *[None] * 6, fields(filters)]),
                target=Described(TARGET_CODE, ["client"]),
                desired_capabilities=capabilities,
                properties=fields(properties),
            )
        )
        return link


@asynccontextmanager
async def connection(port):
    async with connected(port) as wire:
        wire.send_bytes(protocol_header(Protocol.SASL))
        await wire.next_item()
        assert "MSSBCBS" in (await wire.expect(SaslMechanisms)).sasl_server_mechanisms.items
        wire.send(SaslInit(mechanism=Symbol("MSSBCBS")))
        assert (await wire.expect(SaslOutcome)).code == 0
        wire.send_bytes(protocol_header(Protocol.AMQP))
        await wire.next_item()
        wire.send(Open(container_id="dotnet", hostname="localhost", idle_time_out=UInt(60_000)))
        await wire.expect(Open)
        await wire.begin()
        yield Connection(wire, port)
