"""Tests the change feed handler that sends outbox messages.

Its input is a batch of changed documents (a page), built as the Functions worker builds it.
"""

import json
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import azure.functions as func
import pytest
from azure.functions.cosmosdb import CosmosDBTriggerConverter
from azure.functions.meta import Datum

from shared.idempotency import TransientFailure, Unsent
from shared.relay import feed
from shared.relay.relay import OutboxRelay
from tests.support.relaying import RelayBench, down


@pytest.fixture
def bench() -> RelayBench:
    return RelayBench()


def page(*documents: Any) -> func.DocumentList:
    """Build a change feed batch by decoding the documents from one JSON array, as the Functions host sends them."""
    read: func.DocumentList = CosmosDBTriggerConverter.decode(
        Datum(json.dumps(documents), "json"), trigger_metadata=None
    )
    return read


async def documents(bench: RelayBench, entries: Sequence[Unsent], *, lsn: int = 1) -> list[dict[str, Any]]:
    """Return the messages' documents as the change feed delivers them, with Cosmos DB's system fields."""
    return [
        {**(await bench.stored(entry) or {}), "_etag": entry.etag, "_ts": 1_769_860_800, "_lsn": lsn}
        for entry in entries
    ]


async def relay(relay: OutboxRelay, *delivered: Any, tries: int = 0, policy: int = -1) -> None:
    """Invoke the change feed handler. `tries` is the retry count, and `policy` is the trigger's `max_retry_count`."""
    retries = SimpleNamespace(retry_count=tries, max_retry_count=policy)
    await feed.relay(relay, page(*delivered), SimpleNamespace(retry_context=retries))  # type: ignore[arg-type]


async def test_a_shuffled_page_is_sent_in_order(bench: RelayBench) -> None:
    """Commits are ordered by `_lsn`, and the messages of one commit by their sequence number."""
    first, second = await bench.publish("a", "b", "c"), await bench.publish("d", "e")
    a, b, c = await documents(bench, first, lsn=9)
    d, e = await documents(bench, second, lsn=10)
    await relay(bench.relay(), e, c, a, d, b)
    assert bench.senders["events"].texts == ["a", "b", "c", "d", "e"]


async def test_other_documents_are_skipped_without_any_request(bench: RelayBench) -> None:
    """The input has a business document, a deduplication marker, a null, and documents resembling outbox messages."""
    (message,) = await documents(bench, await bench.publish("a"))
    sent = {name: value for name, value in message.items() if name not in ("unsent", "message")}
    others = [
        {"id": "order", "type": "order", "account": "1", "unsent": 3},
        {"id": "marker-1", "type": "marker", "marker": {}},
        {**message, "id": "mine"},
        {**message, "id": 7},
        {**message, "unsent": "2026-01-31T12:00:00Z"},
        {**message, "unsent": True},
        {**message, "unsent": 1e300},
        sent,
        None,
    ]
    await relay(bench.relay(), *others)
    assert (bench.senders["events"].requests, bench.store.calls) == (0, [])


@pytest.mark.parametrize("text", [None, 7, "", "@", "bm8gSlNPTg==", "W10K", "e30K", "W1tbW1tb" * 50_000], ids=range(8))
async def test_an_undecodable_message_is_parked_and_does_not_block_the_feed(bench: RelayBench, text: Any) -> None:
    bad, good = await bench.publish("a", "b")
    await bench.edit(bad, without="message", message=text)
    bad = await bench.unsent("1", bad.id)
    await relay(bench.relay(), *await documents(bench, [bad, good]))
    assert (bench.senders["events"].texts, await bench.waiting()) == (["b"], [])


async def test_a_partition_key_that_looks_like_a_date_is_still_marked(bench: RelayBench) -> None:
    """The Functions host reformats strings that look like dates, which can change a document's partition key value.

    To mark the message as sent, the handler therefore uses a copy of the key that is stored inside the message.
    """
    account = "2026-01-31T12:00:00.000+00:00"
    (message,) = await documents(bench, await bench.publish("a", account=account))
    await relay(bench.relay(), message | {"account": "01/31/2026 12:00:00"})
    assert await bench.waiting() == []


async def test_a_retried_page_skips_messages_that_are_already_marked(bench: RelayBench) -> None:
    """On a retry, the host passes the same change feed documents again, so messages already sent still look unsent."""
    delivered = await documents(bench, await bench.publish("a", "b"))
    await relay(bench.relay(), delivered[0])
    await relay(bench.relay(), *delivered, tries=1)
    assert bench.senders["events"].texts == ["a", "b"]


async def test_a_page_that_cannot_be_sent_raises(bench: RelayBench) -> None:
    """Raising makes the host retry the change feed batch. If the function returned, the trigger would skip it."""
    delivered = await documents(bench, await bench.publish("a"))
    bench.senders["events"].fails = down()
    with pytest.raises(TransientFailure):
        await relay(bench.relay(), *delivered)


async def test_a_limited_retry_policy_raises_after_the_page_is_sent(bench: RelayBench) -> None:
    """Once a finite retry count is used up, the trigger skips the changes, and their messages are not sent.

    The function therefore raises a configuration error on its first invocation, before anything is skipped.
    """
    delivered = await documents(bench, await bench.publish("a"))
    with pytest.raises(feed.PagesAreLost, match="max_retry_count"):
        await relay(bench.relay(), *delivered, policy=5)
    assert await bench.waiting() == []
