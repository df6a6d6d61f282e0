"""With the default retention, every call with a finished key keeps it."""

from contextlib import suppress
from datetime import timedelta

import azure.functions as func
import pytest

from shared.app import IdempotentApp
from shared.idempotency import FingerprintMismatch, Malformed, TransientFailure
from shared.testing import Harness

from .triggers import Storage, starlette_request


def polled(**options):
    """Return a harness, and a helper that returns the number of its run."""
    app = IdempotentApp(strict=True)
    runs = []

    @app.once("import", identity=lambda _: "prices.csv", in_doubt="repeat", **{"fingerprint": "content"} | options)
    def import_file(file):
        runs.append(file)
        return len(runs)

    return Harness(app), import_file


@pytest.mark.parametrize(
    ("options", "argument", "days_apart", "runs"),
    [
        ({}, "prices.csv", 3, 1),
        ({}, "prices.csv", 20, 1),
        ({}, "prices.csv", 30, 4),
        ({"retention": timedelta(days=28)}, "prices.csv", 3, 4),
        ({}, func.HttpRequest("POST", "/", body=b""), 3, 4),
        ({}, starlette_request({}), 3, 4),
    ],
    ids=["frequent", "rare", "further apart than the retention", "a chosen retention", "a request", "a stream"],
)
async def test_copies_for_four_months(options, argument, days_apart, runs):
    harness, import_file = polled(**options)
    for _ in range(120 // days_apart):
        result = await harness.call(import_file, argument)
        await harness.advance(timedelta(days=days_apart))
    assert result == runs


@pytest.mark.parametrize("fingerprint", ["content", len])
async def test_a_route_whose_decorator_has_parsed_the_request_does_not_keep_its_key(fingerprint):
    app = IdempotentApp(strict=True)
    runs = []
    protect = app.once("import", identity=str, fingerprint=fingerprint, caller=None, in_doubt="repeat")
    import_file = protect(lambda req: runs.append(req))
    app.route("imports")(import_file)
    harness = Harness(app)

    for _ in range(4):
        await harness.call(import_file, "prices.csv")
        await harness.advance(timedelta(days=20))

    assert len(runs) == 2


@pytest.mark.parametrize(("options", "runs"), [({}, 1), ({"retention": timedelta(days=28)}, 4)])
async def test_an_edited_item_that_is_listed_for_four_months(options, runs):
    harness, import_file = polled(**options)
    results = set()
    for day in range(0, 120, 3):
        with suppress(FingerprintMismatch):
            results.add(await harness.call(import_file, "corrected" if day else "first"))
        await harness.advance(timedelta(days=3))
    assert len(results) == runs


async def test_an_item_whose_content_is_unusable_for_two_months_keeps_its_key():
    harness, import_file = polled(fingerprint=lambda file: file["size"])
    await harness.call(import_file, {"size": 5})
    for _ in range(6):
        await harness.advance(timedelta(days=10))
        with pytest.raises(Malformed):
            await harness.call(import_file, {})

    assert await harness.call(import_file, {"size": 5}) == 1


async def test_daily_copies_write_once_a_week_and_a_failed_write_fails_no_copy():
    harness, import_file = polled()
    Storage(harness)
    [store] = harness._sandbox.once.runtime.stores.values()
    commit = store.commit
    renewed_on = []

    async def failing_on_day_7(partition, operations):
        if "renewedAt" in operations[0].body:
            renewed_on.append(day)
            if day == 7:
                raise TransientFailure("The storage account is down.")
        return await commit(partition, operations)

    store.commit = failing_on_day_7
    for day in range(23):  # noqa: B007 - the store reads it
        assert await harness.call(import_file, "prices.csv") == 1
        await harness.advance(timedelta(days=1))
    assert renewed_on == [7, 8, 15, 22]
