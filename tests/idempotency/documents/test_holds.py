"""A commit that keeps losing the fence holds it for a moment, so that a slow check does not starve."""

import asyncio
import random
from itertools import count

import pytest

from shared.idempotency import Create, Doubtful, Processed, Refused, Upsert
from shared.idempotency.documents.fence_document import FENCE, HOLD_SECONDS
from tests.idempotency.slow_store import slow_bench
from tests.support.counter import delivery
from tests.support.effect_bench import virtual_time

from .test_isolation import Race, pot

QUERY_SECONDS = 0.05


def now():
    return asyncio.get_running_loop().time()


async def handle(message, work):
    id = work.delivery.message_id
    match message["does"]:
        case "find":
            await work.find({"name": id})
        case "read":
            await work.get("settings")
        case "delete":
            await work.get(f"old-{id}")
            return work.delete(f"old-{id}")
        case "refuse":
            await work.get("settings")
            await work.get(id)
            raise Refused("No.")
    return work.create({"id": id})


@pytest.mark.parametrize("workers", [1, 4])
@pytest.mark.parametrize("others", ["read", "delete", "refuse"])
@virtual_time
async def test_a_slow_find_commits_within_two_seconds_beside_100_commits_a_second(others, workers):
    async def find_nothing(*_, **__):
        await asyncio.sleep(QUERY_SECONDS)
        return []

    bench = slow_bench(handler=handle)
    bench.faults.find = find_nothing
    consumers = [bench.consumer() for _ in range(workers)]
    arrivals = random.Random(1)  # noqa: S311
    stream = []

    async def keep_busy():
        for number in count():
            await asyncio.sleep(arrivals.uniform(0.005, 0.015))
            await bench.memory.commit("1", [Create(f"old-m{number}", {})])
            message = delivery({"does": others}, message_id=f"m{number}")
            stream.append(asyncio.create_task(arrivals.choice(consumers).consume(message, retry_budget=60)))

    busy = asyncio.create_task(keep_busy())
    await asyncio.sleep(0.2)
    try:
        async with asyncio.timeout(2):
            outcome = await bench.consumer().consume(delivery({"does": "find"}, message_id="user"), retry_budget=60)
    finally:
        busy.cancel()
        await asyncio.gather(*stream)
    assert outcome == Processed(None)


async def leave_a_hold(race, seconds):
    until = race.bench.clock.now().timestamp() + seconds
    await race.bench.memory.commit("1", [Upsert(FENCE, {"heldUntil": until})])


@pytest.mark.parametrize(
    ("seconds", "wait"),
    [(HOLD_SECONDS, HOLD_SECONDS), (3600, HOLD_SECONDS), (-1, 0)],
    ids=["a crashed holder", "a holder whose clock is ahead", "an expired hold"],
)
@virtual_time
async def test_a_hold_delays_others_for_a_moment_at_most(seconds, wait):
    race = Race("", a=pot(1))
    await leave_a_hold(race, seconds)

    started = now()
    assert await race.run("add a, create sum") == [Processed(1)]
    assert now() - started == pytest.approx(wait, abs=0.25)


@pytest.mark.parametrize("steps", ["create new", "add a, put a 1", "add a, delete a"])
@virtual_time
async def test_a_commit_without_a_check_does_not_wait_for_a_hold(steps):
    race = Race("", a=pot(1))
    await leave_a_hold(race, HOLD_SECONDS)

    await race.run(steps)
    assert race.bench.store.requests["read"] == steps.count("add")


def overtaken(times):
    """Return a race whose next commits each meet a fence that has just moved."""
    race = Race("", a=pot(1))
    race.bench.faults.on_commit = [lambda: race.bench.memory.commit("1", [Upsert(FENCE, {})])] * times
    return race


def holds_of(race):
    return [commit for commit in race.bench.store.commits if "heldUntil" in commit[-1].body]


@pytest.mark.parametrize("steps", ["add a, create sum", "find, create sum"])
@pytest.mark.parametrize(("losses", "holds"), [(3, 0), (4, 1)])
@virtual_time
async def test_a_commit_holds_the_fence_after_four_losses(steps, losses, holds):
    race = overtaken(losses)
    assert await race.run(steps) == [Processed(1)]

    assert len(holds_of(race)) == holds
    assert "heldUntil" not in (await race.bench.memory.read("1", FENCE)).body


@virtual_time
async def test_a_holder_whose_read_has_changed_ends_its_hold_before_it_runs_again():
    race = overtaken(4)
    race.bench.faults.on_commit.append(lambda: race.bench.memory.commit("1", [Upsert("a", pot(5))]))

    started = now()
    assert await race.run("add a, create sum") == [Processed(5)]
    assert now() - started < HOLD_SECONDS


@virtual_time
async def test_a_lost_response_to_a_hold_is_not_taken_for_the_commit():
    async def lose_the_response():
        raise Doubtful("No response.")

    race = overtaken(4)
    race.bench.faults.on_commit.append(lose_the_response)
    await race.bench.memory.commit("1", [Create("a", pot(1))])

    assert await race.consumer.consume(delivery({"steps": "add a, create sum"}), retry_budget=60) == Processed(1)
    assert race.bench.store.requests["read"] == 6  # one for each run, and none of the marker
