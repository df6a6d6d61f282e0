"""Sessions and topics on the real worker: order, redelivery, locks, the session calls of the settlement service."""

import logging
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import pytest_asyncio
from azure.servicebus import ServiceBusMessage
from google.protobuf.timestamp_pb2 import Timestamp

from local.service_bus import ServiceBus
from tests.support.waiting import eventually

from .session_stage import SESSIONS, TOPOLOGY, SessionStage, message, staged_sessions

pytestmark = pytest.mark.asyncio(loop_scope="module")

# Of the queue, and what host.json leaves at its default.
LOCK, LONGEST_RENEWAL = 60, 300
# Seconds after which a lock of that length is renewed, and one more.
BEFORE_RENEWAL = 51


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_sessions(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SessionStage]:
    async with (
        ServiceBus.serving(TOPOLOGY) as bus,
        staged_sessions(bus, tmp_path_factory.mktemp("sessions")) as stage,
    ):
        yield stage


@pytest_asyncio.fixture(loop_scope="module")
async def stage(shared_sessions: SessionStage, caplog: pytest.LogCaptureFixture) -> AsyncIterator[SessionStage]:
    """The module's stage; afterwards no session is held and no function runs."""
    caplog.set_level(logging.DEBUG, "local.host")
    yield shared_sessions

    async def let_go() -> bool:
        await shared_sessions.release()  # again and again: the next message of a session may be one that waits, too
        return shared_sessions.host.in_flight == 0 and shared_sessions.held.number == 0

    await shared_sessions.idle(let_go)


@pytest.fixture
def session(request: pytest.FixtureRequest) -> str:
    """A session of the test's own."""
    return str(request.node.name)


async def test_a_failed_message_comes_next_again_at_once(stage: SessionStage, session: str) -> None:
    """The session stays with its receiver, and its order holds."""
    await stage.send_all(message(session, "1", do="raise", until=2), message(session, "2"))
    await stage.sees(session, 4)
    assert stage.deliveries(session) == [("1", 1), ("1", 2), ("1", 3), ("2", 1)]


async def test_a_dead_lettered_message_leaves_a_gap(stage: SessionStage, session: str) -> None:
    """After its last delivery the session goes on; the dead-letter queue has no sessions."""
    await stage.send_all(message(session, "1", do="raise"), message(session, "2"))
    await stage.sees(session, 4)
    assert stage.deliveries(session) == [("1", 1), ("1", 2), ("1", 3), ("2", 1)]
    async with stage.client.get_queue_receiver("steps", sub_queue="deadletter") as receiver:
        (dead,) = await receiver.receive_messages(max_message_count=1, max_wait_time=60)
        assert (b"".join(dead.body), dead.session_id) == (b"1", session)
        await receiver.complete_message(dead)


async def test_an_unsettled_message_is_overtaken(stage: SessionStage, session: str) -> None:
    """It comes again when its session is taken the next time, with the same delivery count."""
    await stage.send_all(message(session, "1", do="leave-once"), message(session, "2"), message(session, "3"))
    await stage.sees(session, 3)
    await stage.idle(lambda: len(stage.seen(session)) == 4)
    assert stage.deliveries(session) == [("1", 1), ("2", 1), ("3", 1), ("1", 1)]


async def test_sessions_run_side_by_side_each_in_its_order(stage: SessionStage, session: str) -> None:
    """Up to maxConcurrentSessions at a time, one message of each."""
    names = [f"{session}{number}" for number in range(SESSIONS + 1)]
    for name in names:
        await stage.send(name, "1", "2", do="hold")
    await eventually(lambda: sum(len(stage.seen(name)) for name in names) == SESSIONS)
    assert stage.host.in_flight == SESSIONS
    (waiting,) = [name for name in names if not stage.seen(name)]
    for number in (1, 2):
        await eventually(
            lambda number=number: all(len(stage.seen(name)) == number for name in names if name != waiting)
        )
        await stage.release()
    await eventually(lambda: stage.host.in_flight == 0)
    assert stage.seen(waiting) == []
    await stage.idle(lambda: len(stage.seen(waiting)) == 1)


async def test_the_session_calls(stage: SessionStage, session: str, caplog: pytest.LogCaptureFixture) -> None:
    """Renewal tells until when, state is kept, release lets the session go after the return, a stranger is unknown."""
    await stage.send_all(
        message(session, "1", do="renew"), message(session, "2", do="remember"), message(session, "3", do="stranger")
    )
    await stage.sees(session, 6)
    _, renewed, _, remembered, _, strange = stage.seen(session)
    until = Timestamp.FromString(bytes.fromhex(renewed["answer"])[2:]).ToDatetime(UTC)
    assert 0 < (until - stage.bus.clock.now()).total_seconds() <= LOCK
    assert remembered["states"] == ["", b"\x0a\x06step 1".hex()]
    assert (strange["code"], strange["details"]) == ("FAILED_PRECONDITION", "SessionId nobody not found.")
    await stage.send_all(message(session, "4", do="release"), message(session, "5"))
    await stage.sees(session, 8)
    accepted = [each for each in caplog.messages if each == f"ordered has the session {session}"]
    assert len(accepted) == 2
    assert stage.deliveries(session)[-2:] == [("4", 1), ("5", 1)]


async def test_the_lock_of_a_session_message_cannot_be_renewed(stage: SessionStage, session: str) -> None:
    """The lock is the session's."""
    await stage.send(session, "1", do="renew-message")
    _, refusal = await stage.sees(session, 2)
    assert refusal["code"] == "UNKNOWN"
    assert "session" in refusal["details"]


async def test_renewal_begins_with_the_session_and_ends(
    stage: SessionStage, session: str, caplog: pytest.LogCaptureFixture
) -> None:
    """After maxAutoLockRenewalDuration the lock is lost in the middle of a message, which then comes once more."""
    await stage.send(session, "1", do="hold")
    await stage.sees(session, 1)
    renewals = f"the lock of session {session} was renewed"
    for number in range(1, LONGEST_RENEWAL // BEFORE_RENEWAL + 1):
        stage.advance(BEFORE_RENEWAL)
        await eventually(lambda: caplog.messages.count(renewals) == number)  # noqa: B023
    assert stage.deliveries(session) == [("1", 1)]
    stage.advance(LOCK)
    await stage.sees(session, 2)
    assert stage.deliveries(session) == [("1", 1), ("1", 2)]
    await stage.release()
    *_, refusal = await stage.sees(session, 3)
    assert refusal["code"] == "UNKNOWN"
    assert "SessionLockLost" in refusal["details"]


@pytest.mark.parametrize(("ending", "delivery_count"), [("kill_worker", 2), ("lose_instance", 1)])
async def test_a_crash_uses_up_a_delivery_and_a_lost_instance_does_not(
    stage: SessionStage, session: str, ending: str, delivery_count: int
) -> None:
    await stage.send(session, "1", do="hold")
    await stage.sees(session, 1)
    getattr(stage.host, ending)()
    before, after = await stage.sees(session, 2)
    assert before["pid"] != after["pid"]
    assert stage.deliveries(session) == [("1", 1), ("1", delivery_count)]


async def test_subscriptions_each_get_a_copy(stage: SessionStage, session: str) -> None:
    """One function listens to a plain subscription, another to one with sessions."""
    async with stage.client.get_topic_sender("news") as sender:
        await sender.send_messages(ServiceBusMessage("extra", session_id=session))
    seen = await stage.sees(session, 2)
    assert sorted((each["function"], each["body"]) for each in seen) == [("followed", "extra"), ("heard", "extra")]


async def test_a_host_that_stops_gives_sessions_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What was not settled comes again to the next host with the same delivery count."""
    monkeypatch.setattr("local.host.host.STOP_GRACE", datetime.resolution)
    async with ServiceBus.serving(TOPOLOGY) as bus:
        async with staged_sessions(bus, tmp_path) as first:
            await first.send("s", "1", do="hold")
            await first.sees("s", 1)
        async with staged_sessions(bus, tmp_path) as second:
            await second.sees("s", 2)
            assert second.deliveries("s") == [("1", 1), ("1", 1)]
