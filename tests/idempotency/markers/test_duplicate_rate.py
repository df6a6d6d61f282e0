"""A consumer reads the marker first only while that saves requests."""

from shared.idempotency import CompletedMarkers, Duplicate, Processed, Reason
from tests.support.counter import DAY, Bench, many


async def write_without_reading(message, work):
    work.upsert({"id": "latest"})


async def requests(bench, consumer, deliveries, expected):
    """The number of store requests that each delivery costs."""
    counts = []
    for delivery in deliveries:
        bench.store.calls.clear()
        assert isinstance(await consumer.consume(delivery), expected)
        counts.append(len(bench.store.calls))
    return counts


async def test_a_run_of_duplicates_costs_one_request_each_and_new_messages_recover():
    bench = Bench(handler=write_without_reading)
    consumer = bench.consumer()
    assert await requests(bench, consumer, many(100), Processed) == [1] * 100
    assert await requests(bench, consumer, many(100), Duplicate) == [2] * 5 + [1] * 95
    assert await requests(bench, consumer, many(20, account="2"), Processed) == [2] * 4 + [1] * 16


async def test_one_copy_of_every_message_does_not_slow_down_new_ones():
    bench = Bench(handler=write_without_reading)
    consumer = bench.consumer()
    for delivery in many(20):
        assert await requests(bench, consumer, [delivery], Processed) == [1]
        await consumer.consume(delivery)


async def test_duplicates_that_the_broker_or_the_cache_announces_do_not_count():
    for cache, attempt in ((None, 2), (CompletedMarkers(100, DAY.duration), 1)):
        bench = Bench(handler=write_without_reading)
        consumer = bench.consumer(cache=cache)
        await consumer.consume_all(many(10))
        await requests(bench, consumer, many(10, attempt=attempt), Duplicate)
        for _ in range(10):
            await consumer.consume_all(many(10, attempt=attempt))
        assert await requests(bench, consumer, many(1, account="2"), Processed) == [1]


async def test_replayed_batches_cost_one_request_each_and_new_batches_recover():
    bench = Bench(handler=write_without_reading)
    consumer = bench.consumer()
    counts = []
    for account in [*range(10), *range(20)]:
        bench.store.calls.clear()
        await consumer.consume_all(many(3, account=str(account)) * 2)  # repeats within a batch do not count
        counts.append(len(bench.store.calls))
    assert counts == [1] * 10 + [2] * 5 + [1] * 5 + [2] * 4 + [1] * 6


async def test_reading_first_still_rejects_changed_content_and_loses_races_safely():
    bench = Bench()
    consumer = bench.consumer()
    for delivery in many(10) * 2:
        await consumer.consume(delivery)
    assert consumer.duplicate_rate.is_high
    assert (await consumer.consume(*many(1, amount=2))).reason is Reason.FINGERPRINT_MISMATCH
    [new] = many(1, account="2")
    bench.store.on_commit = [lambda: bench.consumer().consume(new)]
    assert isinstance(await consumer.consume(new), Duplicate)
    assert await bench.total("2") == 1
