"""Only a `once` call that has finished counts as a processed message."""

from datetime import UTC, datetime

import pytest

from shared.operations.errors import Gaps
from shared.operations.status.traffic import traffic
from tests.operations.failed_messages.once.test_once_key_states import APP, Sales, _new_world, world  # noqa: F401


@pytest.fixture
async def sales(hotel):
    """One call has succeeded, and two later ones have stopped their keys."""
    queue = Sales(hotel, "stop_on_error")
    await queue.send({"cents": 1}, "paid")
    world.fault = "timeout"
    for id in ("stopped-1", "stopped-2"):
        await queue.send({"cents": 2}, id)


@pytest.mark.usefixtures("sales")
async def test_a_failed_call_is_not_in_the_throughput(hotel):
    figures = await traffic(hotel.services, datetime.now(UTC), Gaps())
    assert {each.consumer: len(each.processed) for each in figures if each.processed} == {"stop_on_error": 1}


@pytest.mark.usefixtures("sales")
@pytest.mark.parametrize(("function", "count"), [("stop_on_error", 1), ("stop", 0)])
async def test_newer_failed_calls_do_not_hide_a_functions_last_success(hotel, function, count):
    table = hotel.services.once_functions[function].declaration.container.name
    since = datetime(2020, 1, 1, tzinfo=UTC)
    assert len(await hotel.services.queries(table).processed_since(since, 1, function)) == count
