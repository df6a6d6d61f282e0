"""The demo waits until the work is done, and fails instead of hanging."""

import asyncio
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from local.demo import context, waiting
from local.demo.hubs import Hub
from local.demo.topology import QUEUES, SUBSCRIPTIONS
from local.demo.waiting import STALL_SECONDS, Stalled, deadline, until, while_running
from local.stack import PartFailed, PartitionStatistics
from local.stack.brokers import emulator_connection_string


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(waiting, "LONGEST_POLL_SECONDS", 0)
    monkeypatch.setattr(context, "LONGEST_POLL_SECONDS", 0)
    monkeypatch.setattr(waiting, "STALL_SECONDS", 0)


async def test_the_state_must_be_done_twice_in_a_row():
    poll = AsyncMock(side_effect=[2, 0, 1, 0, 0, 7])
    await until(poll, lambda length: length == 0)
    assert poll.await_count == 5


async def test_a_state_that_stops_changing_is_a_stall():
    with pytest.raises(Stalled, match=r"No progress for 0 s\. Messages waiting: 3"):
        await until(AsyncMock(side_effect=[5, 4, 3, 3]), lambda length: length == 0, "Messages waiting")


async def test_work_may_stand_still_for_its_idle_time():
    poll = AsyncMock(side_effect=[3, 3, 3, 0, 0])
    await until(poll, lambda length: length == 0, idle_seconds=600)
    assert poll.await_count == 5


async def test_a_deadline_names_what_was_awaited():
    with pytest.raises(Stalled, match="Waited 0 s for a response"):
        async with deadline("a response"):
            await asyncio.Event().wait()


async def test_a_clients_own_timeout_is_not_taken_for_the_deadline():
    with pytest.raises(TimeoutError):
        async with deadline("a response", extra_seconds=600):
            raise TimeoutError


async def test_a_slow_machine_may_show_no_progress_for_two_minutes(monkeypatch, skip_time):
    monkeypatch.setattr(waiting, "STALL_SECONDS", STALL_SECONDS)
    lengths = [3, 3, 0, 0]

    async def poll():
        async with deadline("a response"):
            skip_time(120)
            await asyncio.sleep(0.001)
        return lengths.pop(0)

    await until(poll, lambda length: length == 0)
    assert lengths == []


async def test_the_run_does_not_wait_for_a_queue_that_the_owner_has_added():
    statistics = dict.fromkeys(QUEUES + SUBSCRIPTIONS, Mock(waiting=0, completed=0))
    statistics |= dict.fromkeys(["orders", "invoices"], Mock(waiting=2, completed=0))
    shared = AsyncMock()
    shared.stack.service_bus.statistics.return_value = statistics
    assert (await context.Context.backlog(shared)).waiting == {"orders": 2}


async def test_only_checkpoints_are_progress_on_a_hub():
    deliveries = count()

    def statistics():
        last_events = {"0": 9, "1": 3, "2": 1, "3": -1}
        partitions = [PartitionStatistics(name, 0, last, next(deliveries), 0) for name, last in last_events.items()]
        return {"hub": SimpleNamespace(partitions=partitions)}

    async def list_blobs(prefix, include):
        assert prefix.endswith("/hub/$default/checkpoint/")
        for partition, checkpoint in (("0", "6"), ("1", "5")):
            yield SimpleNamespace(name=prefix + partition, metadata={"sequencenumber": checkpoint})

    broker = Mock(connection_string=emulator_connection_string(1), statistics=AsyncMock(side_effect=statistics))
    with pytest.raises(Stalled, match=r"\{'hub/0': 3, 'hub/2': 2\}"):
        await Hub(Mock(event_hubs=broker), "hub", Mock(), Mock(list_blobs=list_blobs)).until_caught_up()


async def test_a_process_that_exits_is_named_and_the_work_is_cancelled():
    work = asyncio.create_task(asyncio.Event().wait())
    with pytest.raises(PartFailed, match="cosmos ended"):
        await while_running(Mock(failure=AsyncMock(return_value=PartFailed("cosmos ended"))), work)
    assert work.cancelled()


async def test_a_process_that_exits_is_named_even_if_its_client_fails_first():
    async def failure():
        for _ in range(50):
            await asyncio.sleep(0)
        return PartFailed("cosmos ended")

    with pytest.raises(PartFailed, match="cosmos ended") as failed:
        await while_running(Mock(failure=failure), AsyncMock(side_effect=ConnectionRefusedError)())
    assert isinstance(failed.value.__cause__, ConnectionRefusedError)


async def test_while_all_processes_run_the_work_returns_or_raises_as_usual(monkeypatch):
    monkeypatch.setattr(waiting, "EXIT_NOTICE_SECONDS", 0)
    stack = Mock(failure=asyncio.Event().wait)
    assert await while_running(stack, AsyncMock(return_value=7)()) == 7
    with pytest.raises(TimeoutError):
        await while_running(stack, AsyncMock(side_effect=TimeoutError)())


@pytest.mark.parametrize(("in_flight", "locked", "moves"), [(0, 1, True), (1, 1, False), (0, 0, False)])
async def test_the_clock_moves_only_if_a_message_is_locked_while_the_app_is_idle(in_flight, locked, moves):
    shared = AsyncMock()
    shared.stack.host.status.side_effect = [*[SimpleNamespace(in_flight=in_flight)] * 2, asyncio.CancelledError]
    shared.stack.service_bus.statistics.return_value = {"payments": SimpleNamespace(locked=locked)}
    with pytest.raises(asyncio.CancelledError):
        await context.Context.expire_idle_locks(shared)
    assert shared.stack.service_bus.advance_clock.await_count == moves
