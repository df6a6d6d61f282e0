"""What Service Bus alone has: times, sessions, duplicate detection, and limits that it does not explain."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio
from azure.servicebus.aio import ServiceBusClient

from shared.idempotency import DestinationKind, SendRefusal
from shared.relay.sender import SendingRefused
from tests.outgoing import outgoing

from .destinations import PATIENCE, Place, service_bus

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def place() -> AsyncIterator[Place]:
    async with service_bus(DestinationKind.TOPIC) as place:
        yield place


async def test_a_message_sent_again_is_dropped(place: Place) -> None:
    """Its id is the same, alone or in a batch."""
    first, second = outgoing("first"), outgoing("second")
    await place.sender.send([first])
    await place.sender.send([first, second])
    assert [delivery.message_id for delivery in await place.read(2)] == ["first", "second"]
    assert place.broker.statistics()["topics"]["topic"]["dropped_as_duplicate"] == 1


async def test_a_message_with_a_time_arrives_then(place: Place) -> None:
    """It shares its request with others, and does not hold them up."""
    due = datetime.now(UTC) + timedelta(hours=1)
    await place.sender.send([outgoing("later", due=due), outgoing("now")])
    assert [delivery.message_id for delivery in await place.read(1)] == ["now"]
    assert place.broker.statistics()["topics"]["topic"]["scheduled"] == 1
    place.broker.advance(3600)
    assert [delivery.message_id for delivery in await place.read(1)] == ["later"]


async def test_messages_of_a_session_reach_an_entity_that_asks_for_one(place: Place) -> None:
    """Two sessions are two requests; what has none is refused for good."""
    sender = place.elsewhere("sessions")
    ann, bob, nobody = outgoing("1", session_id="ann"), outgoing("2", session_id="bob"), outgoing("3")
    assert await sender.send([ann, bob]) == [ann]
    assert await sender.send([bob]) == [bob]
    with pytest.raises(SendingRefused) as refused:
        await sender.send([nobody])
    assert (refused.value.reason, refused.value.heals_within) == (SendRefusal.UNSENDABLE, 0)
    await sender.close()


@pytest.mark.parametrize(
    "beyond",
    [
        {"properties": {"trace": "x" * 40_000}},
        {"properties": {str(number): b"x" * 30_000 for number in range(3)}},
        {"partition_key": "k" * 129},
    ],
)
async def test_what_service_bus_would_not_digest_is_refused_at_once(place: Place, beyond: dict[str, object]) -> None:
    """The broker would end the link without a reason."""
    with pytest.raises(SendingRefused) as refused:
        await place.sender.send([outgoing("bad", **beyond)])
    assert (refused.value.reason, refused.value.heals_within) == (SendRefusal.UNSENDABLE, 0)


async def test_a_message_that_cannot_be_sent_waits_for_its_turn(place: Place) -> None:
    """Those before it go out, and nobody takes it for sent."""
    good, bad = outgoing("good"), outgoing("bad", properties={"trace": "x" * 40_000})
    assert await place.sender.send([good, bad, outgoing("behind")]) == [good]
    assert [delivery.message_id for delivery in await place.read(1)] == ["good"]


@pytest.mark.parametrize("ttl", [timedelta(minutes=5), timedelta(days=49)])
async def test_reply_to_and_time_to_live_reach_the_receiver(place: Place, ttl: timedelta) -> None:
    sender = place.elsewhere("queue")
    await sender.send([outgoing(f"lives {ttl}", reply_to="replies", time_to_live=ttl)])
    await sender.close()
    async with ServiceBusClient.from_connection_string(place.broker.connection_string) as client:
        receiver = client.get_queue_receiver("queue")
        [message] = await receiver.receive_messages(max_wait_time=PATIENCE)
        await receiver.complete_message(message)
    assert (message.reply_to, message.time_to_live) == ("replies", ttl)
