"""The fence makes a commit serializable although its handler has read what it does not write."""

import asyncio
from datetime import timedelta
from functools import partial

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Create, Effect, OutboxMessage, Processed, Reason, Refused, TransientFailure, Upsert
from shared.idempotency.database.store import MAX_DOCUMENTS_PER_READ, SeparateReads
from shared.idempotency.documents.fence import Assumptions, Fence
from shared.idempotency.documents.fence_document import FENCE, FenceDocument
from shared.testing import Harness, verify
from tests.idempotency.slow_store import in_slots, slow_bench
from tests.support.counter import Bench, delivery, kinds, many
from tests.support.effect_bench import virtual_time
from tests.support.examples import ORDER_EVENTS

from .handlers import harness_for, send
from .test_isolation import Race, pot, with_and_without_a_fence


@pytest.mark.parametrize(
    ("steps", "requests", "is_fenced"),
    [
        ("create new", 1, False),
        ("add a, put a 1, create new", 2, False),
        ("create new, add new", 1, False),
        ("add absent, put absent 1", 2, False),
        ("add a", 2, False),
        ("guard a, create new", 2, False),
        ("add a, delete a", 2, True),
        ("create new, delete new", 1, True),
        ("guard absent", 2, True),
        ("guard absent, create new", 2, True),
        ("add a, create new", 3, True),
        ("add a, put b 1", 3, True),
        ("find, create new", 4, True),
        ("find", 4, True),
        ("add absent, find, create new", 6, True),
    ],
)
@virtual_time
async def test_only_a_read_that_no_write_checks_costs_requests(steps, requests, is_fenced):
    race = Race("", a=pot(1), b=pot(2))
    await race.run(steps)

    store = race.bench.store
    assert store.requests.total() - store.requests["latest_bookmark"] == requests
    assert (store.commits[-1][-1].id == FENCE) == is_fenced


@pytest.mark.parametrize("reads", [MAX_DOCUMENTS_PER_READ - 1, MAX_DOCUMENTS_PER_READ])
@virtual_time
async def test_no_request_of_a_check_asks_for_more_documents_than_a_store_takes(reads):
    race = Race("")
    sizes = []

    async def read_many(partition, ids, **options):
        sizes.append(len(ids))
        return await race.bench.memory.read_many(partition, ids, **options)

    race.bench.faults.read_many = read_many
    await race.run(", ".join([*(f"view n{number}" for number in range(reads)), "create new"]))
    assert max(sizes) == MAX_DOCUMENTS_PER_READ


@virtual_time
async def test_a_partition_that_a_unique_key_limits_to_one_document_gets_no_fence():
    race = Race("")
    store = race.bench.store
    store.traits = store.traits._replace(has_unique_partition_key=True)

    await race.run("add absent, create new")
    assert FENCE not in [operation.id for operation in store.commits[-1]]


@virtual_time
async def test_a_batch_that_rewrites_all_that_it_reads_needs_no_fence():
    race = Race("", a=pot(1))
    await race.run("add a, create first", "add a, put a 2", "add a, create last")
    assert race.bench.store.requests == {"read": 1, "commit": 1}


@pytest.mark.parametrize(
    ("steps", "rival", "cents"),
    [
        ("add a, other, create sum", "put a 5", 5),
        ("add absent, other, create sum", "put absent 5", 5),
        ("find, other, create sum", "put b 5", 6),
        ("find, other", "put b 5", 6),
        ("add a, other, add b", "put a 5, put b 5", 10),
        ("find, other, create sum", "close a", 0),
        ("find, other, create sum", "add a, delete a", 0),
    ],
)
@virtual_time
async def test_a_change_during_the_run_makes_the_handler_run_again(steps, rival, cents):
    assert await Race(rival, a=pot(1)).run(steps) == [Processed(cents)]


def before_the_commit(race, *operations):
    """Write as a worker without a fence does, after the check and before the commit."""
    race.bench.faults.on_commit = [lambda: race.bench.memory.commit("1", operations)]


@virtual_time
async def test_a_write_that_ignores_the_fence_counts_as_later_if_it_comes_after_the_check():
    race = Race("", a=pot(1))
    before_the_commit(race, Upsert("a", pot(5)))
    assert await race.run("add a, create sum") == [Processed(1)]


@virtual_time
async def test_a_write_that_ignores_the_fence_conflicts_if_it_cannot_count_as_later():
    race = Race("", a=pot(1), b=pot(0))
    before_the_commit(race, Upsert("a", pot(5)), Upsert("b", pot(5)))
    assert await race.run("add a, put b 9") == [Processed(5)]


@pytest.mark.parametrize(("rivals", "runs"), [(1, 1), (3, 1), (4, 2)])
@virtual_time
async def test_a_shared_commit_that_loses_the_fence_repeats_its_check_a_few_times_before_its_handlers(rivals, runs):
    race = Race("", a=pot(1))
    race.bench.faults.on_commit = [lambda: race.bench.memory.commit("1", [Upsert(FENCE, {})])] * rivals

    assert await race.run("add a, create first", "add a, create second") == [Processed(1)] * 2
    assert race.bench.store.requests["read"] == runs
    assert race.bench.store.requests["commit"] == rivals + 1


@virtual_time
async def test_the_repeated_check_notices_a_change_by_the_commit_that_won_the_fence():
    race = Race("", a=pot(1))
    before_the_commit(race, Upsert("a", pot(5)), Upsert(FENCE, {}))
    assert await race.run("add a, create first", "add a, create second") == [Processed(5)] * 2


@virtual_time
async def test_a_store_with_separate_reads_confirms_a_document_after_the_fence():
    """The rival commits between the answers for the document and for the fence."""
    race = Race("add sum, put a 5", a=pot(1))
    memory = race.bench.memory

    async def read_many(partition, ids, bookmark):
        race.bench.faults.read_many = memory.read_many
        document = await memory.read(partition, "a")
        await race.handle({"steps": "other"}, None)
        return SeparateReads({"a": document, FENCE: await memory.read(partition, FENCE)})

    race.bench.faults.read_many = read_many
    assert await race.run("add a, create sum") == [Processed(5)]


@with_and_without_a_fence
@virtual_time
async def test_a_rejection_after_one_query_is_confirmed_because_its_pages_share_no_snapshot(traits):
    race = Race("", a=pot(100), b=pot(0))
    race.bench.store.traits = traits
    memory = race.bench.memory

    async def find_in_two_pages(partition, where, **options):
        race.bench.faults.find = memory.find
        first_page = await memory.read(partition, "a")
        await memory.commit(partition, [Upsert("a", pot(0)), Upsert("b", pot(100))])
        return [first_page, await memory.read(partition, "b")]

    race.bench.faults.find = find_in_two_pages
    assert await race.run("find, refuse unless 100") == [Processed(100)]


@virtual_time
async def test_the_messages_of_a_busy_partition_share_their_checks():
    async def handler(message, work):
        await work.get("settings")
        work.create({"id": work.delivery.message_id})

    bench = slow_bench(handler=handler)
    await bench.memory.commit("1", [Create("settings", {})])
    assert kinds(await in_slots(bench.consumer(), many(200))) == [Processed] * 200
    assert bench.store.requests["commit"] < 40


@pytest.mark.parametrize(("writes", "fits"), [(98, True), (99, False)])
async def test_the_fence_takes_one_of_the_operations(writes, fits):
    async def steps(work):
        await work.get("tariff")
        for number in range(writes):
            work.create({"id": f"line-{number}"})

    outcome = await send(harness_for(steps))
    if fits:
        assert outcome == Processed(None)
    else:
        assert outcome.reason is Reason.TOO_LARGE
        assert all(word in outcome.description for word in ("tariff", "98", "store.read"))


@pytest.mark.parametrize(
    ("steps", "cents", "sizes"), [("add a, create {id}", 1, [99, 3]), ("add {id}, create {id}", 0, [100])]
)
@virtual_time
async def test_a_shared_commit_leaves_room_for_the_fence_if_it_needs_one(steps, cents, sizes):
    race = Race("", a=pot(1))
    assert await race.run(*(steps.format(id=f"n{number}") for number in range(50))) == [Processed(cents)] * 50
    assert [len(operations) for operations in race.bench.store.commits] == sizes


async def test_a_fenced_commit_overwrites_an_outgoing_message_that_has_outlived_its_marker():
    async def handler(message, work):
        await work.get("tariff")
        work.publish(OutboxMessage(destination=ORDER_EVENTS.name, body=b"quoted"))

    bench = Bench(handler=handler)
    consumer = partial(bench.consumer, publishes=[ORDER_EVENTS])
    await consumer().consume(delivery())
    await bench.clock.sleep(timedelta(days=2).total_seconds())

    assert await consumer().consume(delivery(), retry_budget=0) == Processed(None)


def test_a_check_before_a_call_covers_no_other_run_of_the_commit():
    bench = Bench()
    early_fence = Create(FENCE, {})
    fence = Fence(FenceDocument(bench.memory, "1", bench.clock), [], {})

    fence.add([], Assumptions({"address": None}, [], early_fence=early_fence))
    assert fence.checked_earlier() == [early_fence]

    fence.add([], Assumptions({"tariff": None}, []))
    assert fence.checked_earlier() is None


async def test_a_document_that_changes_during_every_run_is_named_with_the_remedy():
    async def steps(work):
        await work.get("odometer")
        await harness.seed("accounts", "a", {"id": "odometer"})
        work.create({"id": "report"})

    harness = harness_for(steps)
    with pytest.raises(TransientFailure, match=r"odometer.*store\.read") as failure:
        await send(harness)
    assert FENCE not in str(failure.value)


@virtual_time
async def test_a_fence_that_always_conflicts_is_explained_by_the_read():
    race = Race("", odometer=pot(1))
    race.bench.faults.on_commit = [lambda: race.bench.memory.commit("1", [Upsert(FENCE, {})])] * 1000
    with pytest.raises(TransientFailure, match=r"odometer.*store\.read"):
        await race.consumer.consume(delivery({"steps": "add odometer, create report"}), retry_budget=0)


def cinema(**options):
    """Return an app that sells two seats, and its container."""
    app = IdempotentApp(database="cinema", strict=True)
    seats = app.container("seats", partition_key="/show")

    @app.on_queue("bookings", container=seats, partition="show", **options)
    def book(booking: dict, work):
        if len(work.find({"type": "seat"})) < 2:
            for effect in options.get("effects", ()):
                work.effect(effect.name, str, request=booking)
            work.create({"id": booking["guest"], "type": "seat"})

    return app, seats


async def book_at_once(harness, guests):
    return await asyncio.gather(*(harness.send("bookings", {"show": "s", "guest": guest}) for guest in guests))


async def test_verify_passes_a_limit_that_rests_on_find():
    app, _ = cinema()
    bookings = [("bookings", {"show": "s", "guest": guest}) for guest in "ab"]
    result = await verify(app, bookings, documents=[("seats", "s", {"id": "c", "type": "seat"})], schedules=5)
    assert result.outcomes["Processed"] > 0


async def test_runs_with_a_call_keep_a_limit_among_themselves():
    app, _ = cinema(effects=[Effect(name="charge")])
    harness = Harness(app)
    await book_at_once(harness, "abcde")

    sold = len(await harness.documents("seats"))
    assert sold == 2
    assert len(harness.calls("charge")) == sold + len(harness.rejected())


async def test_the_library_hides_the_fence_and_it_expires():
    app, seats = cinema(effects=[Effect(name="charge")])
    harness = Harness(app)
    for guest in "abc":
        await book_at_once(harness, guest)
    memory = harness._sandbox.stores["seats"].memory

    assert await memory.read("s", FENCE)
    assert await harness.call(lambda: seats.store.read("s", FENCE)) is None
    assert sorted(each.id for each in await harness.call(lambda: seats.store.find("s", {}))) == ["a", "b"]
    assert [each["id"] for each in await harness.documents("seats")] == ["a", "b"]

    await harness.advance(timedelta(days=1, seconds=1))
    assert await memory.read("s", FENCE) is None
    assert await book_at_once(harness, "d") == [Processed(None)]


async def test_a_consumer_with_entity_id_keeps_a_limit():
    app, _ = cinema(entity_id="guest")
    harness = Harness(app)
    bookings = (harness.send("bookings", {"show": "s", "guest": guest}) for guest in "abcde")
    await asyncio.gather(*bookings, return_exceptions=True)
    assert len(await harness.documents("seats")) == 2


async def test_a_consumer_with_entity_id_that_reads_nothing_stores_no_fence():
    harness = harness_for(lambda work: work.create({"id": "a"}), entity_id="account")
    assert await send(harness) == Processed(None)
    assert await harness._sandbox.stores["accounts"].memory.read("a", FENCE) is None


async def test_a_session_whose_handler_reads_nothing_stores_no_fence():
    harness = harness_for(lambda work: work.create({"id": "a"}), sessions=True)
    assert await harness.send("in", {"account": "a"}, session_id="buyer") == Processed(None)
    assert await harness._sandbox.stores["accounts"].memory.read("a", FENCE) is None


async def test_a_partition_that_holds_one_document_needs_no_fence():
    app = IdempotentApp(database="crm")
    users = app.container("users", partition_key="/id")

    @app.on_queue("sign-ups", container=users, partition="user", entity_id="user")
    async def sign_up(message: dict, work):
        if await work.find({"role": "owner"}) or message["is_refused"]:
            raise Refused("No.")
        work.create({"id": message["user"]})

    harness = Harness(app)
    assert await harness.send("sign-ups", {"user": "ann", "is_refused": False}) == Processed(None)
    assert (await harness.send("sign-ups", {"user": "bob", "is_refused": True})).reason is Reason.REFUSED
