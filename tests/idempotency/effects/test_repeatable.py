"""A repeatable effect reuses its result, and never needs an operator."""

import asyncio
from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest

from shared.idempotency import Effect, LikelyMistake, Processed, Refused, TransientFailure, Uncertain
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time
from tests.support.payments import WorkerDied


class Model(EffectBench):
    """Has the repeatable effect "ask" beside the ordinary effect "charge", and keeps every marker that is written."""

    def __init__(self):
        super().__init__()
        self.written, commit = [], self.store.commit

        async def note(partition, operations):
            self.written.append(operations[0])
            return await commit(partition, operations)

        self.store.commit = note

    def running(self, handler, **declared):
        effects = [Effect(name="ask", repeatable=True, **declared), Effect(name="charge")]
        return self.consumer(handler=handler, effects=effects)

    def never_needed_an_operator(self):
        return self.written and all(each.ttl and "claimedUntil" not in each.body for each in self.written)


def asking(perform, request="a", *, then=None):
    async def handle(_, work):
        answer = await work.effect("ask", perform, request=request)
        if then:
            raise then
        return answer

    return handle


async def interrupted(bench, perform, request="a"):
    with pytest.raises(TransientFailure, match="later"):
        await bench.running(asking(perform, request, then=TransientFailure("later"))).consume(
            delivery(), retry_budget=0
        )


@pytest.mark.parametrize(("prompt", "calls"), [("a", ["a"]), ("b", ["a", "b"])])
@virtual_time
async def test_a_result_is_reused_only_for_the_same_request(prompt, calls, caplog):
    bench = Model()
    await interrupted(bench, bench.call("a"), "a")
    consumer = bench.running(asking(bench.call(prompt), prompt))
    assert (await consumer.consume(delivery(attempt=2)), bench.done) == (Processed(prompt), calls)
    assert list(bench.by_key.values()) == calls, "each request has its own idempotency key"
    assert bench.never_needed_an_operator()
    assert not caplog.records


@pytest.mark.parametrize(
    "failure", [ConnectionError(), TransientFailure("504"), Uncertain("?"), WorkerDied()], ids=repr
)
@virtual_time
async def test_doubt_means_calling_again(failure):
    bench = Model()
    consumer = bench.running(asking(bench.call("a", after=[failure])))
    with pytest.raises((ConnectionError, TransientFailure, WorkerDied)):
        await consumer.consume(delivery(), retry_budget=0)
    assert await bench.alerts(consumer) == []
    assert (await consumer.consume(delivery(attempt=2)), bench.done) == (Processed("a"), ["a", "a"])
    assert bench.never_needed_an_operator()


@virtual_time
async def test_a_slow_call_needs_a_longer_deadline_and_its_copy_waits():
    bench = Model()
    handler = asking(bench.call("a", seconds=45))
    with pytest.raises(TransientFailure, match="`deadline` of 30 s"):
        await bench.running(handler).consume(delivery(), retry_budget=0)
    consumer = bench.running(handler, deadline=timedelta(minutes=2))
    outcomes = await asyncio.gather(*(consumer.consume(delivery(attempt=2), retry_budget=200) for _ in range(2)))
    assert (sorted(map(ending, outcomes)), bench.done) == (["Duplicate", "Processed"], ["a", "a"])
    assert bench.never_needed_an_operator()


@virtual_time
async def test_a_caught_failure_commits_at_once():
    bench = Model()

    async def handle(_, work):
        with suppress(ConnectionError):
            return await work.effect("ask", bench.call("a", after=[ConnectionError()]), request="a")

    assert await bench.running(handle).consume(delivery(), retry_budget=0) == Processed(None)


@virtual_time
async def test_an_unused_result_does_not_stop_the_commit_and_is_not_kept():
    bench = Model()
    await interrupted(bench, bench.call("a long answer"))
    assert await bench.running(lambda *_: asyncio.sleep(0)).consume(delivery(attempt=2)) == Processed(None)
    assert "a long answer" not in str(bench.written[-1].body)


@virtual_time
async def test_an_effect_can_be_removed_while_its_result_is_stored():
    bench = Model()
    await interrupted(bench, bench.call("a"))
    assert await bench.consumer(handler=lambda *_: asyncio.sleep(0)).consume(delivery(attempt=2)) == Processed(None)


@pytest.mark.parametrize("by", ["handler", "provider"])
@virtual_time
async def test_a_rejected_message_can_simply_be_resubmitted(by):
    bench = Model()
    call = bench.call("bad", before=[Refused("no")] if by == "provider" else ())
    assert ending(await bench.running(asking(call, "a", then=Refused("no"))).consume(delivery())) == "Refused"
    assert await bench.running(asking(bench.call("good"), "a")).consume(delivery()) == Processed("good")
    assert bench.never_needed_an_operator()


@virtual_time
async def test_a_result_that_is_too_large_is_reused_only_within_its_delivery():
    bench, outages = Model(), [TransientFailure("later")]

    async def handle(_, work):
        answer = await work.effect("ask", bench.call("x" * 3_000_000), request="a")
        await work.effect("charge", bench.call("ch"), request=1)
        if outages:
            raise outages.pop()
        return len(answer)

    assert (await bench.running(handle).consume(delivery()), len(bench.done)) == (Processed(3_000_000), 2)


@virtual_time
async def test_a_large_result_leaves_room_for_the_other_effects():
    bench = Model()

    async def handle(_, work):
        for name in ("ask", "charge"):
            await work.effect(name, bench.call("x" * 1_200_000), request=1)
        raise Refused("no")

    assert ending(await bench.running(handle).consume(delivery())) == "Unaccounted"
    assert [(step.id, step.state) for claim in await bench.listed() for step in claim.steps] == [("charge", "done")]


@virtual_time
async def test_only_the_ordinary_call_is_listed_and_the_answer_that_led_to_it_is_kept():
    bench = Model()

    async def handle(_, work):
        cents = await work.effect("ask", bench.call(5), request="a")
        await work.effect("charge", bench.call("ch"), request=cents)
        raise Refused("no")

    assert (await bench.running(handle).consume(delivery())).description.startswith("Effect charge completed")
    (claim,) = await bench.listed()
    assert ([step.id for step in claim.steps], claim.marker.effects["ask"].result) == (["charge"], 5)
    assert claim.document.ttl is None


@virtual_time
async def test_each_request_of_one_run_gets_its_own_answer():
    bench = Model()

    async def handle(_, work):
        return await asyncio.gather(*(work.effect("ask", bench.call(each), request=each) for each in "abc"))

    assert await bench.running(handle).consume(delivery()) == Processed(["a", "b", "c"])


@pytest.mark.parametrize("prompts", [("a", "a"), ("a", None), (None, "a")], ids=str)
@virtual_time
async def test_a_second_call_needs_a_key_unless_its_request_is_known_to_differ(prompts):
    bench = Model()

    async def handle(_, work):
        for prompt in prompts:
            await work.effect("ask", bench.call("answer"), request=prompt)

    with pytest.raises(LikelyMistake, match="twice with the same key"):
        await bench.running(handle).consume(delivery(), retry_budget=0)


@virtual_time
async def test_a_call_in_doubt_is_repeated_once_its_effect_is_declared_repeatable():
    bench = Model()
    handler = asking(bench.call("a", after=[WorkerDied()]))
    with pytest.raises(WorkerDied):
        await bench.consumer(handler=handler, effects=[Effect(name="ask")]).consume(delivery())
    assert await bench.alerts(bench.running(handler)) == [False]
    assert await bench.running(handler).consume(delivery(attempt=2)) == Processed("a")


@pytest.mark.parametrize("option", [{"look_up": partial(asyncio.sleep, 0)}, {"keys_honoured_for": timedelta(days=1)}])
def test_options_for_calls_that_must_not_repeat_are_refused(option):
    with pytest.raises(ValueError, match="remove `repeatable=True`"):
        Effect(name="ask", repeatable=True, **option)
