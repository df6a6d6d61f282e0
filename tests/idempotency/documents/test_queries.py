"""The queries of a run, or of the runs that share a commit, are checked at one moment."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from shared.idempotency import Create, Document, Processed, TooLarge, Upsert
from shared.idempotency.database.store import AnyOf, SeparatePages
from shared.idempotency.documents.queries import Query, changed_match
from tests.idempotency.slow_store import slow_bench
from tests.support.counter import delivery, many
from tests.support.effect_bench import virtual_time

STATUSES = ("active", "pending")


def after_queries(bench, changes):
    """Commit the operations that `changes` has for a query's number, just after that query."""
    asked = []

    async def find(partition, where, **options):
        found = await bench.memory.find(partition, where, **options)
        asked.append(where)
        if len(asked) in changes:
            await bench.memory.commit(partition, changes[len(asked)])
        return found

    bench.faults.find = find
    return asked


def status(name, id="first"):
    return [Upsert(id, {"status": name})]


async def count_subscriptions(message, work):
    found = [each["status"] for name in STATUSES for each in await work.find({"status": name})]
    work.create({"id": work.delivery.message_id})
    return found


@virtual_time
async def test_a_document_cannot_hide_by_moving_between_two_results():
    """It moves behind the handler's first query, and would do the same to a check with two requests."""
    bench = slow_bench(handler=count_subscriptions)
    await bench.memory.commit("1", status("pending"))
    after_queries(bench, {1: status("active"), 2: status("pending"), 3: status("active")})

    assert await bench.consumer().consume(delivery()) == Processed(["active"])


@pytest.mark.parametrize("id", list("abcde"))
@virtual_time
async def test_a_document_that_moves_between_two_queries_is_not_counted_twice(id):
    """A check that compared only one of the two versions would notice the move for some ids, by chance."""
    bench = slow_bench(handler=count_subscriptions)
    await bench.memory.commit("1", status("active", id))
    after_queries(bench, {1: status("pending", id)})

    assert await bench.consumer().consume(delivery()) == Processed(["pending"])


@virtual_time
async def test_a_document_that_only_the_later_query_has_found_is_noticed():
    async def count_twice(message, work):
        counts = [len(await work.find(where)) for where in ({"status": "active"}, {})]
        work.create({"id": "counts"})
        return counts

    bench = slow_bench(handler=count_twice)
    after_queries(bench, {1: status("active")})

    assert await bench.consumer().consume(delivery()) == Processed([1, 1])


@virtual_time
async def test_a_shared_commit_checks_all_its_queries_with_one_request():
    async def add_user(message, work):
        name = work.delivery.message_id
        if not await work.find({"name": name}):
            work.create({"id": name, "name": name})

    bench = slow_bench(handler=add_user)
    asked = after_queries(bench, {})
    await bench.consumer().consume_all(many(20))

    assert [len(where.filters) for where in asked if isinstance(where, AnyOf)] == [20]


async def note_crowd(message, work):
    try:
        is_crowded = not await work.find({"status": "active"}, limit=1)
    except TooLarge:
        is_crowded = True
    pending = await work.find({"status": "pending"}) if message["asks_twice"] else []
    work.create({"id": "note"})
    return [is_crowded, len(pending)]


@pytest.mark.parametrize(
    ("asks_twice", "changes", "result"),
    [
        (False, {1: status("active", "a")}, [True, 0]),
        (False, {1: status("closed", "a")}, [False, 0]),
        (True, {2: status("pending", "c"), 3: status("closed", "a") + status("closed", "c")}, [False, 0]),
    ],
    ids=["still too many", "no longer too many", "never too many without a pending one"],
)
@virtual_time
async def test_a_result_that_was_too_large_must_be_so_at_the_check(asks_twice, changes, result):
    bench = slow_bench(handler=note_crowd)
    await bench.memory.commit("1", [Create(id, {"status": "active"}) for id in "ab"])
    after_queries(bench, changes)

    assert await bench.consumer().consume(delivery({"asks_twice": asks_twice})) == Processed(result)


ANN = Document("a", {"status": "active"}, "1")
BOB = Document("b", {"status": "active"}, "2")
CEM = Document("c", {"status": "active"}, "3")


async def check_with_answers(queries, answers):
    """Return the check's verdict. It must ask for exactly these answers."""
    store = SimpleNamespace(find=AsyncMock(side_effect=answers))
    changed = await changed_match(store, "1", queries, None)
    assert store.find.await_count == len(answers)
    return changed


@pytest.mark.parametrize("limit", [9, 1], ids=["complete", "truncated"])
@pytest.mark.parametrize(
    ("answers", "changed"),
    [
        ([[ANN]], None),
        ([SeparatePages([ANN]), [ANN]], None),
        ([SeparatePages([ANN]), SeparatePages([ANN])], None),
        ([SeparatePages([ANN]), SeparatePages([BOB])], "a"),
        ([SeparatePages([])], "a"),
    ],
    ids=["one page", "then one page", "two equal answers", "two different answers", "a change at once"],
)
async def test_an_answer_of_several_pages_counts_only_if_the_next_is_equal(limit, answers, changed):
    assert await check_with_answers([Query({"status": "active"}, limit, [ANN])], answers) == changed


async def test_a_truncated_result_is_confirmed_after_both_answers_for_the_other_queries():
    queries = [Query({"id": "a"}, 9, [ANN]), Query({"id": "b"}, 1, [BOB])]
    answers = [[BOB], SeparatePages([ANN]), SeparatePages([ANN]), [CEM]]
    assert await check_with_answers(queries, answers) == "b"
