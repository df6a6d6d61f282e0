"""Tests which references a marker stores, and what they cost."""

import hashlib
import json
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import Duplicate, Effect, EntityAsMarker, Versions
from shared.idempotency.processing import handler_run
from tests.support.calls import counted_calls
from tests.support.counter import Bench, delivery, many
from tests.support.faulty_store import FaultyStore

PUBLISHED = replace(delivery(message_id="sent-1"), properties={"causationId": "cause"})


def hashes(*names):
    return " ".join(hashlib.sha256(name.encode()).hexdigest()[:12] for name in names)


def writing(*ids):
    async def handler(message, work):
        for id in ids:
            work.upsert({"id": id})

    return handler


class RecordingStore(FaultyStore):
    def __init__(self, inner):
        super().__init__(inner)
        self.committed = []

    async def commit(self, partition, operations):
        etags = await super().commit(partition, operations)
        self.committed += operations
        return etags


def bench_for(handler, **options):
    bench = Bench(handler=handler, **options)
    bench.store = RecordingStore(bench.memory)
    return bench


def markers(bench):
    return [write.body["marker"] for write in bench.store.committed if "marker" in write.body]


async def test_a_marker_has_one_hash_for_each_written_document_in_the_format_that_every_release_reads():
    bench = bench_for(writing("order", "invoice", "order"))
    await bench.consumer().consume(delivery())

    [marker] = markers(bench)
    assert marker["refs"] == hashes("order", "invoice")
    assert marker["schema"] == 1
    assert "invoice" not in json.dumps(marker)


async def test_the_librarys_own_documents_get_no_reference():
    bench = bench_for(writing())
    await bench.consumer(versions=Versions(of=lambda _: 1, entity=lambda _: "order")).consume(delivery())

    [marker] = markers(bench)
    assert len(bench.store.committed) == 2
    assert "refs" not in marker


async def test_each_message_of_a_batch_refers_only_to_its_own_writes():
    async def handler(message, work):
        work.upsert({"id": work.delivery.message_id})

    bench = bench_for(handler)
    await bench.consumer(stream=True).consume_all(many(2))
    assert [marker["refs"] for marker in markers(bench)] == [hashes("1-0"), hashes("1-1")]


@pytest.mark.parametrize(
    ("message", "options", "expected"),
    [
        (PUBLISHED, {"identity": lambda _: "fee"}, hashes("cause/sent-1")),
        (PUBLISHED, {"placement": EntityAsMarker(lambda _: "fee"), "handler": writing("fee")}, hashes("cause/sent-1")),
        (PUBLISHED, {}, None),
        (delivery(), {"identity": lambda _: "fee"}, None),
    ],
    ids=["an identity", "an entity", "the message id", "another producer"],
)
async def test_a_published_message_gets_a_reference_only_if_its_id_does_not_find_the_marker(message, options, expected):
    bench = bench_for(writing())
    await bench.consumer(**options).consume(message)
    assert markers(bench)[0].get("refs") == expected


async def test_the_marker_that_replaces_a_claim_has_the_references():
    async def charge(key):
        return "receipt"

    async def handler(message, work):
        work.upsert({"id": await work.effect("charge", charge, request=None)})

    bench = bench_for(handler)
    await bench.consumer(effects=[Effect(name="charge")]).consume(delivery())

    *claims, committed = markers(bench)
    assert {claim.get("refs") for claim in claims} == {None}
    assert committed["refs"] == hashes("receipt")


async def test_a_renewal_keeps_the_references():
    bench = bench_for(writing("order"))
    await bench.consumer().consume(delivery())
    await bench.clock.sleep(timedelta(hours=12).total_seconds())

    assert isinstance(await bench.consumer(renews=True).consume(delivery()), Duplicate)
    assert [marker["refs"] for marker in markers(bench)] == [hashes("order")] * 2


async def test_an_entity_refers_only_to_other_documents_and_its_earlier_markers_to_none():
    async def remove(message, work):
        await work.get("entity")
        work.delete("entity")

    bench = bench_for(writing("entity", "other"), placement=EntityAsMarker(lambda _: "entity"))
    await bench.consumer().consume(delivery(message_id="first"))
    await bench.consumer(name="remove", handler=remove, placement=Bench().placement).consume(delivery())
    await bench.consumer().consume(delivery(message_id="second"))

    marker = markers(bench)[-1]
    assert marker["refs"] == hashes("other")
    assert "refs" not in marker["earlier"][0]


@pytest.mark.parametrize(("documents", "messages"), [(1, 1), (99, 1), (1, 50)])
async def test_references_add_at_most_three_percent_to_the_calls_of_a_new_message(monkeypatch, documents, messages):
    async def calls():
        bench = Bench(handler=writing(*map(str, range(documents))))
        consumer = bench.consumer(store=bench.memory, stream=messages > 1)
        await consumer.consume_all(many(messages, account="fills the caches"))
        deliveries = many(messages)
        with counted_calls() as events:
            await consumer.consume_all(deliveries)
        return events["call"] + events["c_call"]

    with_references = await calls()
    monkeypatch.setattr(handler_run, "references_of", lambda *_, **__: "")
    without = await calls() - messages  # The replacement is a call too.
    assert without < with_references <= without * 1.03
