"""A message that is a duplicate of its own cause is rejected, and a true copy of a message never is."""

from datetime import timedelta

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Duplicate, Processed, Reason
from shared.testing import Harness

JOB = {"job": "j1", "shard": "a"}
CAUSE = "counts as a duplicate and never runs"


def polling(*, then=JOB, delay=timedelta(minutes=15), hub=False, sent=None, **options):
    """Return a harness whose consumer publishes `then` to its own source on its first run, and the list of runs."""
    app, runs = IdempotentApp(database="shop", strict=False), []
    checks, on = (app.event_hub("checks"), app.on_event_hub) if hub else (app.queue("checks"), app.on_queue)
    jobs = app.container("jobs", partition_key="/shard")

    @on(checks, container=jobs, partition="shard", publishes=[checks], **({"identity": "job"} | options))
    async def check(message: dict, work):
        if not runs:
            work.publish(checks.message(then, delay=delay, **(sent or {})))
        runs.append(message)

    return Harness(app), runs


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"cache_size": 0},
        {"delay": timedelta(days=20), "sent": {"name": "again", "message_id": "chosen"}},
        {"delay": timedelta(days=-1)},
        {"delay": None, "hub": True},
    ],
)
async def test_a_duplicate_of_its_cause_is_rejected(options):
    harness, _ = polling(**options)
    assert await harness.send("checks", JOB) == Processed(None)
    await harness.advance(timedelta(days=21))
    (rejected,) = harness.rejected()
    assert rejected.reason is Reason.FAILED
    assert "identity=" in rejected.description
    assert isinstance(await harness.send("checks", JOB), Duplicate)


async def test_a_cloud_event_that_is_published_again_is_noticed():
    event = {"specversion": "1.0", "id": "e1", "source": "/jobs", "type": "check", "data": JOB}
    harness, _ = polling(then=event)
    await harness.send("checks", event)
    await harness.advance(timedelta(hours=1))
    assert [CAUSE in each.description for each in harness.rejected()] == [True]


@pytest.mark.parametrize(
    ("then", "delay"),
    [
        pytest.param(JOB | {"job": "j2"}, timedelta(minutes=15), id="another identity"),
        pytest.param(JOB | {"shard": "b"}, timedelta(minutes=15), id="another partition"),
        pytest.param(JOB, timedelta(days=40), id="after the marker has expired"),
    ],
)
async def test_a_true_copy_is_not_reported(then, delay):
    harness, runs = polling(then=then, delay=delay)
    await harness.send("checks", JOB)
    await harness.advance(delay + timedelta(minutes=5))
    (published,) = harness.published()
    copy = await harness.send("checks", then, message_id=published.message_id, properties=published.properties)
    assert (runs[:2], type(copy), harness.rejected()) == ([JOB, then], Duplicate, [])
