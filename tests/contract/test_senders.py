"""Tests that every sender delivers messages in order and unchanged, and reports failures."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from shared.idempotency import DestinationKind, SendRefusal, TransientFailure
from shared.relay.sender import SendingRefused

from . import assumes
from .azure_services import AzureServices
from .destinations import Target, event_hub, service_bus

pytestmark = pytest.mark.asyncio(loop_scope="module")

# Encoding adds 33 bytes to a message that is sent alone, and 41 to one in a batch. This value is between the two. A
# body that is this many bytes below the broker's size limit therefore fits only when it is sent alone.
OVERHEAD = 37


@pytest_asyncio.fixture(loop_scope="module", scope="module", params=list(DestinationKind))
async def destination(request: pytest.FixtureRequest, azure: AzureServices | None) -> AsyncIterator[Target]:
    kind: DestinationKind = request.param
    async with event_hub(azure) if kind is DestinationKind.EVENT_HUB else service_bus(kind, azure) as target:
        yield target


@pytest.fixture
def target(destination: Target) -> Target:
    return destination.for_one_test()


@assumes.order
async def test_up_to_100_messages_share_one_request_and_arrive_in_order(target: Target) -> None:
    ids = [f"many-{number}" for number in range(101)]
    assert await target.send_all([target.outgoing(id, partition_key="k") for id in ids]) == [100, 1]
    assert [delivery.message_id for delivery in await target.read(101)] == ids


@assumes.properties
async def test_a_message_arrives_as_it_was_published(target: Target) -> None:
    """The body is byte-identical, and 64-bit integers, floats and booleans keep their types."""
    properties = {"tenant": "é", "big": 2**62, "small": -1, "share": 0.5, "rush": True}
    message = target.outgoing(
        "whole",
        b"\x1f\x8b\x00\xff",
        correlation_id="c-9",
        subject="OrderPlaced",
        content_type="application/json",
        partition_key="1001",
        properties={**properties, "raw": b"\xff\x00"},
    )
    await target.sender.send([message])
    [delivery] = await target.read(1)
    assert (delivery.message_id, delivery.body) == ("whole", message.body)
    assert (delivery.correlation_id, delivery.subject) == ("c-9", "OrderPlaced")
    assert (delivery.content_type, delivery.partition_key) == ("application/json", "1001")
    assert {name: delivery.properties[name] for name in properties} == properties
    assert [type(delivery.properties[name]) for name in properties] == [str, int, int, float, bool]
    assert delivery.properties["raw"] == "/wA="  # Service Bus gets this text, and the host makes it from a hub's bytes


@assumes.order
async def test_one_request_holds_messages_of_one_key(target: Target) -> None:
    """A request holds only messages with the first message's partition key. Order is kept only within a key."""
    messages = [target.outgoing(f"keys-{number}", partition_key=key) for number, key in enumerate("abab")]
    assert await target.sender.send(messages) == [messages[0], messages[2]]
    assert await target.sender.send(messages[1::2]) == messages[1::2]
    received = [delivery.message_id for delivery in await target.read(4)]
    assert [id for id in received if id in ("keys-0", "keys-2")] == ["keys-0", "keys-2"]
    assert [id for id in received if id in ("keys-1", "keys-3")] == ["keys-1", "keys-3"]


@assumes.message_limits
async def test_messages_that_exceed_one_batch_are_sent_in_several_in_order(target: Target) -> None:
    messages = [
        target.outgoing(f"large-{number}", bytes(target.largest * 2 // 5), partition_key="k") for number in range(5)
    ]
    assert await target.send_all(messages) == [2, 2, 1]
    assert [delivery.message_id for delivery in await target.read(5)] == [f"large-{number}" for number in range(5)]


async def test_a_message_that_fits_no_batch_is_sent_alone(target: Target) -> None:
    """The message is within the broker's limit, but exceeds it once the batch's overhead is added."""
    messages = [target.outgoing("alone", bytes(target.largest - OVERHEAD)), target.outgoing("next")]
    assert await target.sender.send(messages) == messages[:1]
    assert await target.sender.send(messages[1:]) == messages[1:]
    assert {delivery.message_id for delivery in await target.read(2)} == {"alone", "next"}


@assumes.message_limits
async def test_an_oversized_message_is_permanently_refused(target: Target) -> None:
    """After the refusal, the same sender can still send the next message."""
    messages = [target.outgoing("too-large", bytes(target.largest)), target.outgoing("behind")]
    with pytest.raises(SendingRefused) as refused:
        await target.sender.send(messages)
    assert (refused.value.reason, refused.value.heals_within) == (SendRefusal.TOO_LARGE, 0)
    await target.sender.send(messages[1:])
    assert [delivery.message_id for delivery in await target.read(1)] == ["behind"]


@assumes.missing_destination
async def test_a_missing_destination_is_a_possibly_temporary_refusal(target: Target) -> None:
    """The broker's error can mean that the queue or hub is missing, or that access is denied.

    An operator can fix either problem while the messages wait, so the error is not treated as permanent.
    """
    sender = target.elsewhere("missing")
    with pytest.raises(SendingRefused) as refused:
        await sender.send([target.outgoing()])
    assert refused.value.is_of_destination
    assert refused.value.heals_within > 600
    await sender.close()


async def test_a_dropped_connection_is_reopened_without_a_failure(target: Target) -> None:
    """Brokers close idle connections, so a dropped connection must not make the next send fail."""
    await target.sender.send([target.outgoing("before", partition_key="k")])
    assert [delivery.message_id for delivery in await target.read(1)] == ["before"]
    target.broker.drop_connections()
    await target.sender.send([target.outgoing("after", partition_key="k")])
    assert [delivery.message_id for delivery in await target.read(1)] == ["after"]


async def test_an_unreachable_broker_is_a_transient_failure(target: Target) -> None:
    """The same sender works again once the broker is back."""
    target.broker.refuse_connections(refuse=True)
    for _ in range(2):
        with pytest.raises(TransientFailure):
            await target.sender.send([target.outgoing("held")])
    target.broker.refuse_connections(refuse=False)
    await target.sender.send([target.outgoing("held")])
    assert [delivery.message_id for delivery in await target.read(1)] == ["held"]
