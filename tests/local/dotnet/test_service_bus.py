"""The Service Bus triggers of the real host: AmqpConnectionScope, AmqpReceiver and ServiceBusReceivedMessage."""

import uuid

import pytest

from local.amqp import Accepted, ErrorInfo, Message, Modified, Rejected, Section, encode_section
from local.amqp.performatives import Attach, Detach, Flow
from local.amqp.values import TIMESTAMP_CODE, Array, Timestamp, UInt
from local.service_bus import ServiceBus

from ..service_bus.wire import UUID_CODE, refusal
from .client import ZERO, connection, fields, types

TOPOLOGY = {
    "queues": {"orders": {}, "accounts": {"requiresSession": True}},
    "topics": {"events": {"subscriptions": {"audit": {}}}},
}
SESSION_FILTER = "com.microsoft:session-filter"
MESSAGE = Message(
    properties=encode_section(Section.PROPERTIES, ["m1", *[None] * 9, "s1"]), body=encode_section(Section.DATA, b"{}")
).encode()


@pytest.fixture
async def bus():
    async with ServiceBus.serving(TOPOLOGY) as running:
        yield running


@pytest.fixture
async def dotnet(bus):
    async with connection(bus.amqp_port) as opened:
        yield opened


async def receiver(dotnet, path):
    link = await dotnet.listen(f"/{path}")
    assert (await dotnet.wire.expect(Attach)).source is not None
    return link


async def next_session(dotnet, timeout_ms):
    return await dotnet.listen(
        "/accounts", filters={SESSION_FILTER: None}, properties={"com.microsoft:timeout": UInt(timeout_ms)}
    )


@pytest.mark.parametrize(("target", "path"), [("orders", "orders"), ("events", "events/Subscriptions/audit")])
async def test_receive_renew_abandon_and_complete(dotnet, target, path):
    await dotnet.produce(target, MESSAGE)
    link = await receiver(dotnet, path)
    transfer, message = await link.receive()
    expected = {"x-opt-sequence-number": int, "x-opt-enqueued-time": Timestamp, "x-opt-locked-until": Timestamp}
    assert types(message.annotations).items() >= expected.items()
    assert type(message.header.delivery_count) is UInt

    renewal = f"{path}/$management", "com.microsoft:renew-lock"
    tokens = {"lock-tokens": Array(UUID_CODE, (uuid.UUID(bytes_le=transfer.delivery_tag),))}
    _, renewed = await dotnet.request(*renewal, tokens)
    assert renewed["expirations"].code == TIMESTAMP_CODE

    assert await link.settle(transfer, Modified()) == Modified()
    status, _ = await dotnet.request(*renewal, tokens)
    assert (status["statusCode"], status["errorCondition"]) == (410, "com.microsoft:message-lock-lost")
    transfer, message = await link.receive()
    assert message.header.delivery_count == 1
    assert await link.settle(transfer, Accepted()) == Accepted()


async def test_dead_lettering_is_confirmed_without_an_error(dotnet):
    await dotnet.produce("orders", MESSAGE)
    link = await receiver(dotnet, "orders")
    transfer, _ = await link.receive()
    details = {"DeadLetterReason": "Invalid", "DeadLetterErrorDescription": "No total."}
    outcome = Rejected(ErrorInfo("com.microsoft:dead-letter", info=fields(details)))
    assert await link.settle(transfer, outcome) == Rejected(None)
    _, message = await (await receiver(dotnet, "orders/$DeadLetterQueue")).receive()
    assert message.application_properties_map() == details


async def test_accept_renew_drain_and_close_a_session(dotnet):
    link = await next_session(dotnet, 60_000)
    await dotnet.produce("accounts", MESSAGE)
    attach = await dotnet.wire.expect(Attach)
    assert attach.source.value[7] == {SESSION_FILTER: "s1"}
    assert types(attach.source.value[7]) == {SESSION_FILTER: str}
    assert types(attach.properties) == {"com.microsoft:locked-until-utc": int}
    transfer, _ = await link.receive()
    _, renewed = await dotnet.request("accounts/$management", "com.microsoft:renew-session-lock", {"session-id": "s1"})
    assert types(renewed) == {"expiration": Timestamp}
    assert await link.settle(transfer, Accepted()) == Accepted()

    link.grant(drain=True)
    drained = await dotnet.wire.expect(Flow)
    assert (drained.link_credit, drained.delivery_count) == (0, 2)
    link.send(Detach(handle=ZERO, closed=True))
    assert (await dotnet.wire.expect(Detach)).error is None


async def test_waiting_for_a_session_times_out(dotnet):
    await next_session(dotnet, 0)
    assert await refusal(dotnet.wire) == "com.microsoft:timeout"


async def test_a_partition_key_resent_as_binary_arrives_as_a_string(dotnet):
    await dotnet.produce("orders", Message(annotations=fields({"x-opt-partition-key": b"s1"})).encode() + MESSAGE)
    _, message = await (await receiver(dotnet, "orders")).receive()
    assert message.annotations["x-opt-partition-key"] == "s1"
