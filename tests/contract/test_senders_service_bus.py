"""Tests sender features specific to Service Bus: scheduling, sessions, duplicate detection and property limits."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio

from shared.idempotency import DestinationKind, SendRefusal
from shared.relay.sender import SendingRefused

from . import assumes
from .azure_services import AzureServices
from .destinations import LONGEST_SCHEDULE, RECEIVE_TIMEOUT, Target, service_bus

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def destination(azure: AzureServices | None) -> AsyncIterator[Target]:
    async with service_bus(DestinationKind.TOPIC, azure) as target:
        yield target


@pytest.fixture
def target(destination: Target) -> Target:
    return destination.for_one_test()


@assumes.duplicate_detection
async def test_duplicate_detection_drops_a_resent_message(target: Target) -> None:
    """Duplicate detection works because a message has the same id whether it is sent alone or in a batch."""
    first, second = target.outgoing("first"), target.outgoing("second")
    await target.sender.send([first])
    await target.sender.send([first, second])
    assert [delivery.message_id for delivery in await target.read(2)] == ["first", "second"]
    if target.broker:
        assert target.broker.statistics()["topics"][target.name]["dropped_as_duplicate"] == 1


@assumes.scheduling
async def test_a_scheduled_message_arrives_when_it_is_due(target: Target) -> None:
    """A scheduled message does not delay the other messages in its batch."""
    due = datetime.now(UTC) + timedelta(seconds=3600 if target.broker else LONGEST_SCHEDULE)
    await target.sender.send([target.outgoing("later", due=due), target.outgoing("now")])
    assert [delivery.message_id for delivery in await target.read(1)] == ["now"]
    if target.broker:
        assert target.broker.statistics()["topics"][target.name]["scheduled"] == 1
        target.broker.advance(3600)
    assert [delivery.message_id for delivery in await target.read(1)] == ["later"]


@assumes.sessions
async def test_a_session_queue_accepts_only_messages_with_a_session_id(target: Target) -> None:
    """One `send` call sends the messages of only one session. A message without a session id is permanently refused."""
    sender = target.elsewhere("sessions")
    ann, bob, sessionless = (
        target.outgoing("1", session_id="ann"),
        target.outgoing("2", session_id="bob"),
        target.outgoing("3"),
    )
    assert await sender.send([ann, bob]) == [ann]
    assert await sender.send([bob]) == [bob]
    with pytest.raises(SendingRefused) as refused:
        await sender.send([sessionless])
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
async def test_a_message_over_service_bus_limits_is_refused_before_sending(
    target: Target, beyond: dict[str, object]
) -> None:
    """The sender checks the limits itself, because the broker would close the link without giving a reason."""
    with pytest.raises(SendingRefused) as refused:
        await target.sender.send([target.outgoing("bad", **beyond)])
    assert (refused.value.reason, refused.value.heals_within) == (SendRefusal.UNSENDABLE, 0)


async def test_a_batch_ends_before_an_unsendable_message(target: Target) -> None:
    """The second message has an oversized property, so `send` sends only the first and returns only that one."""
    good, bad = target.outgoing("good"), target.outgoing("bad", properties={"trace": "x" * 40_000})
    assert await target.sender.send([good, bad, target.outgoing("behind")]) == [good]
    assert [delivery.message_id for delivery in await target.read(1)] == ["good"]


@assumes.properties
@pytest.mark.parametrize("ttl", [timedelta(minutes=5), timedelta(days=49)])
async def test_reply_to_and_time_to_live_reach_the_receiver(target: Target, ttl: timedelta) -> None:
    sender = target.elsewhere("queue")
    await sender.send([target.outgoing(f"lives {ttl}", reply_to="replies", time_to_live=ttl)])
    await sender.close()
    async with target.receiver("queue") as receiver:
        [message] = await receiver.receive_messages(max_wait_time=RECEIVE_TIMEOUT)
    assert (message.reply_to, message.time_to_live) == ("replies", ttl)
