"""Inside `with Harness(app):`, tests that were written before `once` was added call their functions directly."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import azure.functions as func
import pytest
from idempotent_consumers.app import IdempotentApp, SettingsError
from idempotent_consumers.testing import Harness

app = IdempotentApp(strict=True)


@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
@app.once("mail", identity=lambda message: message.get_json()["id"], in_doubt="repeat")
def mail(message: func.QueueMessage) -> None:
    message.get_json()["sent"].append(1)


@app.once("count", identity=lambda _: "same", in_doubt="repeat", fingerprint=None)
async def count(runs: list) -> int:
    await asyncio.sleep(0)
    runs.append(1)
    return len(runs)


def mail_twice():
    """Return how many mails were sent."""
    content = {"id": "a", "sent": []}
    for _ in range(2):
        mail(Mock(get_json=lambda: content))
    return len(content["sent"])


@pytest.fixture(autouse=True)
def no_storage(monkeypatch):
    for name in [each for each in os.environ if each.lower().startswith("azurewebjobsstorage")]:
        monkeypatch.delenv(name)


@pytest.fixture
def harness():
    with Harness(app) as harness:
        yield harness


@pytest.fixture
async def async_harness():
    with Harness(app) as harness:
        yield harness


def test_each_block_has_its_own_keys_and_the_app_is_restored_after_it():
    with Harness(app):
        with Harness(app):
            assert mail_twice() == 1
        assert mail_twice() == 1
    with pytest.raises(SettingsError):
        mail_twice()


def test_a_fixture_serves_other_threads_and_event_loops(harness):
    with ThreadPoolExecutor() as threads:
        assert threads.submit(mail_twice).result() == 1
    runs = []
    assert [asyncio.run(count(runs)) for _ in range(2)] == [1, 1]
    mail(func.QueueMessage(body=b"{}"))
    assert [each.reason for each in harness.rejected()] == ["NoStableKey"]


async def test_a_fixture_serves_an_async_test(harness):
    runs = []
    assert await asyncio.gather(count(runs), harness.call(count, runs)) == [1, 1]
    assert mail_twice() == 1


async def test_the_fixture_can_be_async(async_harness):
    assert await count([]) == mail_twice() == 1
