"""A check of the running app that reaches a limit is reported as incomplete."""

from datetime import UTC, datetime, timedelta

import pytest

from shared.idempotency import Create, Processed, RelayRetrying, Retrying
from shared.operations.failed_messages.identification import key_of
from shared.operations.search import resolver
from shared.operations.status import failures, problems
from tests.support.terminal import run

from . import test_live
from .test_live import APP, DENIED, delivery

world = test_live.world


def limit_log_records(monkeypatch, count):
    monkeypatch.setattr(failures, "MAX_RECORDS", count)
    monkeypatch.setattr("local.monitor.failures._MAX_ROWS", count)


async def retry_and_succeed(world, name, count):
    """A success in the first delivery is not logged."""
    consumer = world.services.consumers[name].consumer
    for number in range(count):
        request = delivery(f"retried-{number}")
        key = key_of(consumer, request).digest
        await world.log(Retrying(consumer=name, delivery=request, key=key, cause=DENIED, delay=1))
        assert isinstance(await consumer.consume(request), Processed)


@pytest.mark.parametrize(("failing", "listed"), [("webhook", ["webhook"]), ("http", [])])
async def test_successful_retries_hide_no_failure_silently(world, monkeypatch, failing, listed):
    limit_log_records(monkeypatch, 4)
    await world.fail(failing)
    await retry_and_succeed(world, "http", 5)

    found = await world.status()

    assert [group.owner for group in found.groups] == listed
    assert found.unknown == ["http: it has logged so many retries and failures that only the newest were read."]
    ran = await run("--app", APP, "--settings", world.folder / "settings.json", "status")
    assert (ran.code, "Nothing needs attention" in ran.out) == (len(listed), False)

    world.later = timedelta(hours=2)  # Whatever was left out is now too old to be listed.
    assert await world.listed() == {}


async def test_explain_says_that_it_has_not_read_all_log_records(world, monkeypatch):
    limit_log_records(monkeypatch, 1)
    monkeypatch.setattr(resolver, "_MAX_LOGGED", 1)
    await world.fail("http")

    notes = (await run("--app", APP, "--settings", world.folder / "settings.json", "explain", "m", "--json")).json[
        "notes"
    ]

    assert "Only 1 messages with this id or key were taken from the logs." in notes
    assert "Not checked: failed attempts: only the newest 1 log records were read." in notes


async def test_retries_whose_entities_were_not_searched_are_not_called_failing(world, monkeypatch):
    monkeypatch.setattr(failures, "_MAX_ENTITIES", 2)
    await retry_and_succeed(world, "entity", 4)
    await world.fail("entity", key="f" * 40)

    found = await world.status()
    assert [(group.count, group.message_id) for group in found.groups] == [(1, "m")]
    assert found.unknown == ["entity: whether 3 more messages that were retried have succeeded since."]

    monkeypatch.setattr(failures, "_NEWEST_DOCUMENTS", 1)
    assert any("beyond the newest 1 documents" in text for text in (await world.status()).unknown)


async def test_the_limit_on_entities_does_not_apply_to_markers_of_their_own(world, monkeypatch):
    monkeypatch.setattr(failures, "_MAX_ENTITIES", 1)
    await retry_and_succeed(world, "http", 2)
    await world.send("once")
    await world.fail("once", key="f" * 40)

    assert (await world.listed()).keys() == {("once", "failing")}


async def test_a_crash_or_a_failing_relay_beyond_the_records_that_were_read_is_not_checked(world, monkeypatch):
    monkeypatch.setattr(problems, "_MAX_RECORDS", 1)
    await world.send("hub")
    await world.leave_attempt_record("queue")
    body = {"type": "outbox", "destination": "other", "unsent": datetime.now(UTC).timestamp()}
    await world.services.runtime.stores["rooms"].commit("1", [Create("outbox-a", body)])
    await world.log(RelayRetrying(container="rooms", destination="mail", waiting=1, refusal=None, cause=DENIED))
    world.later = timedelta(minutes=1)

    assert (await world.status()).unknown == [
        "hub: whether it crashes the worker, beyond 1 attempt records.",
        "the relay: only the oldest 1 unsent messages were counted.",
    ]
