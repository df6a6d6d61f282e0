"""Cosmos DB triggers on the real worker: pages, checkpoints, failures, leases that move."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import pytest
import pytest_asyncio
from azure.cosmos.aio import CosmosClient

from local.cosmos import Cosmos
from tests.support.dev import ROOT
from tests.support.waiting import eventually

from .cosmos_stage import COSMOS_APP, Watched, staged_feed, watching

# More than leaseExpirationInterval.
EXPIRED = timedelta(minutes=2)


@pytest_asyncio.fixture
async def watched(tmp_path: Path) -> AsyncIterator[Watched]:
    """A container nobody else watches."""
    file = tmp_path / "topology.json"
    file.write_text('{"database": "unused", "containers": {}}')
    async with Cosmos.serving(topology=file) as cosmos, CosmosClient(cosmos.endpoint, cosmos.key) as client:
        connection = f"AccountEndpoint={cosmos.endpoint};AccountKey={cosmos.key};"
        async with watching(client, connection) as made:
            yield made


async def test_documents_come_in_pages_in_the_order_of_writing(watched: Watched, tmp_path: Path) -> None:
    """From the beginning, with the newest version of each only, and no page larger than asked for."""
    await watched.put("a", "b", "c")
    await watched.put("a", changed=True)
    async with staged_feed(watched, tmp_path) as stage:
        assert await stage.sees("stubborn", 2) == [["b", "c"], ["a"]]
        assert await stage.sees("plain", 1) == [["b", "c", "a"]]
        (seen,) = stage.seen("plain")
        assert {"_lsn", "_etag", "_ts", "changed"} <= set(seen["documents"][2])
        await stage.checkpointed("plain")
        (lease,) = await watched.leases("plain")
        assert (lease["LeaseToken"], lease["version"], lease["Mode"]) == ("0", 0, "Incremental Feed")
        assert lease["ContinuationToken"].strip('"').isdigit()


async def test_a_transaction_stays_in_one_page(watched: Watched, tmp_path: Path) -> None:
    """The page then exceeds its maximum of two."""
    batch = [("create", ({"id": each, "pk": "p"},)) for each in "abc"]
    await watched.container.execute_item_batch(batch, "p")
    async with staged_feed(watched, tmp_path) as stage:
        (page,) = await stage.sees("stubborn", 1)
        assert sorted(page) == ["a", "b", "c"]


async def test_values_change_on_the_way(watched: Watched, tmp_path: Path) -> None:
    """Texts that look like dates are written anew, and long numbers lose digits; a text of JSON is left alone."""
    text = '{"at":"2023-01-01T12:00:00.000+02:00"}'
    await watched.put("a", at="2023-01-01T12:00:00.000+02:00", deep=[{"at": "2023-01-01T12:00:00.500Z"}], text=text)
    async with staged_feed(watched, tmp_path) as stage:
        await stage.sees("plain", 1)
        (document,) = stage.seen("plain")[0]["documents"]
        assert document["at"] == "2023-01-01T10:00:00+00:00"
        assert document["deep"] == [{"at": "2023-01-01T12:00:00.5Z"}]
        assert document["text"] == text


async def test_a_date_out_of_range_stops_the_feed_until_its_document_is_replaced(
    watched: Watched, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    await watched.put("contract", validTo="/Date(253402300800000)/")
    await watched.put("behind")
    async with staged_feed(watched, tmp_path) as stage:
        await eventually(lambda: "plain cannot read range" in caplog.text)
        assert stage.pages("plain") == []
        assert await watched.checkpoint("plain") is None

        await watched.put("contract", validTo="never")
        await stage.retried("plain", 1)
        assert stage.pages("plain")[0] == ["behind", "contract"]


async def test_with_the_projects_host_json_every_string_arrives_unchanged(watched: Watched, tmp_path: Path) -> None:
    app = tmp_path / "app"
    app.mkdir()
    shutil.copy(COSMOS_APP / "function_app.py", app)
    shutil.copy(ROOT / "host.json", app)
    texts = ["/Date(253402300800000)/", "/Date(-62135769600000)/", "9999-12-31T24:00:00Z", "2023-01-01T12:00:00.0+02"]

    await watched.put("contract", texts=texts)
    async with staged_feed(watched, tmp_path, app=app) as stage:
        await stage.sees("plain", 1)
        [document] = stage.seen("plain")[0]["documents"]
        assert document["texts"] == texts


async def test_without_a_policy_a_failed_page_is_lost(watched: Watched, tmp_path: Path) -> None:
    """The checkpoint moves on although the function raised."""
    async with staged_feed(watched, tmp_path) as stage:
        await watched.put("poison", do="raise")
        await stage.sees("plain", 1)
        await stage.checkpointed("plain")
        await watched.put("next")
        assert await stage.sees("plain", 2) == [["poison"], ["next"]]


async def test_a_policy_without_end_holds_its_range(watched: Watched, tmp_path: Path) -> None:
    """The same page, versions included, again and again; the next one waits, and only success moves the checkpoint."""
    async with staged_feed(watched, tmp_path) as stage:
        await watched.put("a", do="raise", until=2, version=1)
        await stage.sees("stubborn", 1)
        await watched.put("a", version=2)
        await watched.put("b")
        await stage.retried("stubborn", 2)
        assert await watched.checkpoint("stubborn") is None
        await stage.retried("stubborn", 4)
        assert stage.pages("stubborn") == [["a"], ["a"], ["a"], ["a", "b"]]
        assert [each["retries"] for each in stage.seen("stubborn")] == [0, 1, 2, 0]
        assert [each["documents"][0]["version"] for each in stage.seen("stubborn")] == [1, 1, 1, 2]


async def test_from_now_on_what_was_there_does_not_come(watched: Watched, tmp_path: Path) -> None:
    """Until its first checkpoint a function begins anew, whenever its host begins: what it missed is lost."""
    await watched.put("old")
    async with staged_feed(watched, tmp_path) as stage:
        await stage.sees("plain", 1)
        assert await watched.checkpoint("late") is None
        await _until_reading(stage.watched, "late")
    await watched.put("between")
    async with staged_feed(watched, tmp_path) as stage:
        await stage.sees("plain", 2)
        await _until_reading(stage.watched, "late")
        for number in range(100):
            await watched.put(f"new{number}")
            if stage.seen("late"):
                break
        (first, *_) = await stage.sees("late", 1)
        assert first[0].startswith("new")


async def test_a_lost_instances_page_comes_again(watched: Watched, tmp_path: Path) -> None:
    """No checkpoint; the next worker gets the same page, as a first attempt."""
    async with staged_feed(watched, tmp_path) as stage:
        await watched.put("a", do="hold-once")
        await stage.sees("plain", 1)
        stage.host.lose_instance()
        assert await stage.sees("plain", 2) == [["a"], ["a"]]
        before, after = stage.seen("plain")
        assert before["pid"] != after["pid"]
        assert after["retries"] == 0
        await stage.checkpointed("plain")


async def test_a_crash_loses_the_page_unless_a_policy_retries_it(watched: Watched, tmp_path: Path) -> None:
    async with staged_feed(watched, tmp_path) as stage:
        await watched.put("a", do="hold")
        await stage.sees("plain", 1)
        await stage.sees("stubborn", 1)
        stage.host.kill_worker()
        await stage.checkpointed("plain")
        await stage.retried("stubborn", 2)
        assert stage.pages("plain") == [["a"]]
        assert [seen["retries"] for seen in stage.seen("stubborn")] == [0, 1]
        await stage.release_all()


async def test_a_host_that_stops_checkpoints_nothing_more(watched: Watched, tmp_path: Path) -> None:
    """A page that was being worked on comes again to the next host, which does not wait for the lease to expire."""
    async with staged_feed(watched, tmp_path) as stage:
        await watched.put("a")
        before = await stage.checkpointed("plain")
        await watched.put("b", do="hold")
        await stage.sees("plain", 2)
        stopping = asyncio.create_task(stage.host.stop())
        await eventually(lambda: stage.host.status().state == "Starting")
        assert await stage.status() == "Starting"  # so that whoever gives up at once has given up
        await stage.release()
        await stopping
        assert stage.seen("plain")[-1]["released"]
    assert await watched.checkpoint("plain") == before
    assert [each["Owner"] for each in await watched.leases("plain")] == [None]
    async with staged_feed(watched, tmp_path) as stage:
        await eventually(lambda: stage.pages("plain")[3:] == [["b"]])
        await stage.release()


async def test_a_page_is_given_twice_when_its_lease_moves(watched: Watched, tmp_path: Path) -> None:
    """Two hosts work on one page; the one that has lost the lease has its checkpoint refused."""
    async with staged_feed(watched, tmp_path) as old:
        await watched.put("a", do="hold")
        await old.sees("plain", 1)
        async with staged_feed(watched, tmp_path, ahead=EXPIRED) as new:
            await eventually(lambda: len({each["pid"] for each in new.seen("plain")}) == 2)
            (lease,) = await watched.leases("plain")
            await old.release()
            await eventually(lambda: sum("released" in each for each in old.seen("plain")) == 1)
            await watched.put("b")
            assert await watched.checkpoint("plain") is None
            (still,) = await watched.leases("plain")
            assert still["Owner"] == lease["Owner"]
            await new.release()
            await new.checkpointed("plain")
            assert (await new.sees("plain", 5))[-1] == ["b"]


async def _until_reading(watched: Watched, function: str) -> None:
    async def has_owner() -> bool:
        leases = await watched.leases(function)
        return bool(leases and leases[0]["Owner"])

    await eventually(has_owner)
