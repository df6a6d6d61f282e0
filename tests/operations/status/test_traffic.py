"""Tests the throughput and backlog figures on the console's overview page."""

from collections.abc import AsyncIterator, Mapping
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from azure.servicebus import ServiceBusMessage, ServiceBusMessageState

from shared.app import Runtime
from shared.console.chart import Chart
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import Gaps
from shared.operations.status.traffic import queued, traffic
from tests.support.hotel import app as hotel_app

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
SETTINGS = {"EventHubConnection__fullyQualifiedNamespace": "ns.example"}
PARTITIONS = {"0": (0, 9), "1": (100, 119), "2": (0, -1)}
"""The first and the last retained event of each hub partition."""


class FakeServices(Services):
    """`Services` with an in-memory database and in-memory brokers."""

    def __init__(self) -> None:
        super().__init__(Runtime(hotel_app, SETTINGS), Target("none", SETTINGS))
        self.queries = lambda name: SimpleNamespace(processed_since=lambda *args: self._processed(name, *args))
        self.service_bus = lambda: self
        self.runtime.clients.brokers.event_hubs = lambda: SimpleNamespace(client=lambda hub: nullcontext(self))
        self.runtime.clients.storage = self._storage
        self.done: dict[str, list[tuple[str, datetime]]] = {}
        self.messages: dict[str, list[Any]] = {}
        self.checkpoints: dict[str, int] = {}

    async def _processed(self, container: str, since: datetime, limit: int) -> list[tuple[str, datetime]]:
        return self.done.get(container, [])[:limit]

    async def get_partition_ids(self) -> list[str]:
        return list(PARTITIONS)

    async def get_partition_properties(self, id: str) -> Mapping[str, Any]:
        first, last = PARTITIONS[id]
        numbers = {"beginning_sequence_number": first, "last_enqueued_sequence_number": last}
        return {"id": id, "is_empty": last < first, "last_enqueued_time_utc": NOON, **numbers}

    def get_queue_receiver(self, queue: str) -> Any:
        async def peek(number: int, sequence_number: int, timeout: float) -> list[Any]:
            return self.messages.get(queue, [])

        return SimpleNamespace(peek_messages=peek, close=AsyncMock())

    def _create_session_browser(self, queue: str) -> Any:
        return AsyncMock(**{"_mgmt_request_response_with_retry.return_value": []}, _amqp_transport=Mock())

    def get_subscription_receiver(self, topic: str, subscription: str) -> Any:
        return self.get_queue_receiver(subscription)

    def _storage(self, container: str) -> Any:
        async def blobs(prefix: str, include: list[str], response_format: str) -> AsyncIterator[Any]:
            for name, number in self.checkpoints.items():
                if name.startswith(prefix):
                    yield SimpleNamespace(name=name, metadata={"sequencenumber": str(number)}, last_modified=NOON)
            owned = "ns.example/doors/$default/ownership/0"
            if owned.startswith(prefix):
                yield SimpleNamespace(name=owned, metadata={"ownerid": "somebody"}, last_modified=NOON)

        async def close() -> None: ...

        return SimpleNamespace(container=SimpleNamespace(list_blobs=blobs), close=close)


async def rates_and_backlogs(app: Any) -> dict[str, tuple[float | None, str]]:
    return {each.consumer: (each.a_minute, each.waiting) for each in await traffic(app, NOON, Gaps())}


def markers(number: int, over: timedelta) -> list[tuple[str, datetime]]:
    """Return the consumer name and time of `number` markers, spread evenly over the period `over`, newest first."""
    return [("bookings", NOON - over * place / number) for place in range(1, number + 1)]


@pytest.mark.parametrize(
    ("number", "over", "a_minute"), [(10, timedelta(minutes=5), 2), (5_000, timedelta(minutes=1), 5_000)]
)
async def test_the_rate_is_correct_below_and_above_the_marker_limit(
    number: int, over: timedelta, a_minute: float
) -> None:
    """The console measures throughput by counting deduplication markers.

    If there are more markers than it reads in one query, it estimates the rate from the newest ones.
    """
    app = FakeServices()
    app.done["rooms"] = markers(number, over)
    rates = await rates_and_backlogs(app)
    assert rates["bookings"][0] == pytest.approx(a_minute)
    assert (rates["agency"][0], rates["rates/$Default"][0]) == (0, None), "one that leaves no markers"


def test_the_chart_counts_each_message_in_its_interval():
    times = [NOON + timedelta(seconds=offset) for offset in (-301, -300, -291, -290, -1, 0, 5)]
    assert Chart.of(times, NOON - timedelta(minutes=5), NOON) == Chart([2, 1, *[0] * 27, 3], "5 min", "10 s")


async def test_the_backlog_is_the_oldest_active_message_or_the_events_after_the_checkpoint() -> None:
    """A queue's backlog is the age of its oldest active message, so scheduled messages are ignored.

    An event hub's backlog is the number of events after the checkpoint, not counting those that have expired.
    """
    app = FakeServices()
    later, waiting = ServiceBusMessageState.SCHEDULED, ServiceBusMessageState.ACTIVE
    common = {"message_id": "m", "delivery_count": 0, "scheduled_enqueue_time_utc": None}
    app.messages["bookings"] = [
        SimpleNamespace(state=later, enqueued_time_utc=NOON - timedelta(days=2), **common),
        SimpleNamespace(state=waiting, enqueued_time_utc=NOON - timedelta(hours=3), **common),
    ]
    app.checkpoints["ns.example/doors/$default/checkpoint/0"] = 4
    app.checkpoints["ns.example/doors/$default/checkpoint/1"] = 7  # this checkpoint is before the oldest retained event
    rates = await rates_and_backlogs(app)
    assert (rates["bookings"][1], rates["news/billing"][1]) == ("waiting for 3 h", "none")
    assert (rates["doors/$Default"][1], rates["rates/$Default"][1]) == ("25 events", "30 events")


async def test_a_queue_with_sessions_shows_its_backlog(hotel: Any) -> None:
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        await sender.send_messages([ServiceBusMessage("{}", message_id=id, session_id="s") for id in "ab"])
    [stays] = [each for each in await traffic(hotel.services, datetime.now(UTC), Gaps()) if each.consumer == "stays"]
    assert (stays.waiting.startswith("waiting for"), stays.can_peek) == (True, True)
    assert [each.message_id for each in await queued(hotel.services, "stays", 10)] == ["a", "b"]


async def test_the_backlog_ignores_the_checkpoints_of_another_namespace() -> None:
    app = FakeServices()
    app.checkpoints["old.example/doors/$default/checkpoint/0"] = 4
    assert (await rates_and_backlogs(app))["doors/$Default"][1] == "30 events"


@pytest.mark.parametrize("checkpoint", [10, 29, 5_000])
async def test_a_checkpoint_beyond_the_hub_gives_no_backlog_figure(checkpoint: int) -> None:
    """With the 20 events of another partition, these checkpoints would add up to a positive, zero and negative sum."""
    app = FakeServices()
    app.checkpoints["ns.example/doors/$default/checkpoint/0"] = checkpoint
    assert "run doctor" in (await rates_and_backlogs(app))["doors/$Default"][1]
