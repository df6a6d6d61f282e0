"""Whether an app purges its copies, and which it keeps. tests/operations/test_purge.py has the purge itself."""

from datetime import UTC, datetime
from unittest.mock import AsyncMock, create_autospec

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.once.messages import KEY_PROPERTY
from shared.app.wiring.purging import purge_copies
from shared.idempotency import DeduplicationKey, Delivery
from shared.parking.purge import Purge
from shared.stores.memory import MemoryStore


@pytest.fixture
def purge(monkeypatch):
    """Takes the place of the class that would delete from the storage account."""
    purge = create_autospec(Purge)
    monkeypatch.setattr("shared.parking.purge.Purge", purge)
    return purge


async def run_timer(settings, *, has_once):
    app = IdempotentApp(database="shop")
    if has_once:
        app.once("mail", identity=str, fingerprint=None, in_doubt="stop")(lambda address: None)

    runtime = Runtime(app, settings, Adapters(store=lambda container: MemoryStore(container.partition_property)))
    runtime.clients.storage = AsyncMock
    await purge_copies(runtime, datetime(2027, 1, 1, tzinfo=UTC))


@pytest.mark.parametrize(
    ("settings", "has_once", "purges"),
    [({}, False, False), ({"AzureWebJobsStorage": "set"}, False, True), ({}, True, True)],
    ids=["no storage", "only the commands use it", "its setting is missing"],
)
async def test_only_an_app_that_neither_has_nor_needs_storage_skips_the_purge(purge, settings, has_once, purges):
    await run_timer(settings, has_once=has_once)
    assert purge.called == purges


async def test_a_key_that_has_expired_does_not_keep_its_message(purge):
    await run_timer({}, has_once=True)
    _, is_stopped, _ = purge.call_args.args
    key = DeduplicationKey.of("mail", "once", "ann").digest

    assert not await is_stopped(
        "mail", Delivery(source="once", message_id=None, body=b"", properties={KEY_PROPERTY: key})
    )
