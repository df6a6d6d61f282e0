"""Tests what the claim of a delivery that has not committed means for later deliveries."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import CannotSay, Claims, Delete, Effect, Processed, Refused, TransientFailure
from shared.idempotency.diagnostics.description import Code
from tests.support.counter import DAY, add, delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time
from tests.support.memory_queries import documents_with

CHARGE = [Effect(name="charge")]


class Declining(EffectBench):
    """The provider declines the first call. The handler may answer that in its own words."""

    def __init__(self, own_words=None, **options):
        super().__init__()
        self.runs = 0
        self._own_words = own_words
        self._charge = self.call("charge", before=[Refused("Declined.")])
        self.payer = self.consumer(handler=self._pay, effects=CHARGE, **options)

    async def _pay(self, message, work):
        self.runs += 1
        try:
            await work.effect("charge", self._charge, request=message)
        except Refused as decline:
            raise (self._own_words or decline) from None


@pytest.mark.parametrize(("own_words", "runs"), [(None, 1), (Refused("Try another card."), 2)])
@virtual_time
async def test_a_copy_runs_the_handler_again_only_if_the_rejection_was_the_handlers_own(own_words, runs):
    bench = Declining(own_words)
    first = await bench.payer.consume(delivery())

    assert await bench.payer.consume(delivery(attempt=2)) == first
    assert bench.runs == runs


@virtual_time
async def test_other_content_from_a_broker_is_no_second_try_of_a_declined_identity():
    bench = Declining(identity=lambda _: "order-7")
    await bench.payer.consume(delivery({"card": "first"}))

    assert ending(await bench.payer.consume(delivery({"card": "second"}, message_id="m2"))) == "FingerprintMismatch"
    assert bench.done == []


@virtual_time
async def test_copies_do_not_keep_a_decline_beyond_the_retention():
    bench = Declining(renews=True)
    endings = []
    for attempt in (1, 2, 3):
        endings.append(ending(await bench.payer.consume(delivery(attempt=attempt))))
        await asyncio.sleep(0.75 * DAY.seconds)

    assert endings == ["Refused", "Refused", "Processed"]


async def cannot_say(_key):
    raise CannotSay("The provider keeps no records.")


@pytest.mark.parametrize(("look_up", "code"), [(None, Code.NO_LOOK_UP), (cannot_say, Code.OTHER)])
@virtual_time
async def test_only_an_effect_without_a_look_up_is_advised_to_get_one(look_up, code):
    bench = EffectBench()
    charge = bench.call("charge", after=[TransientFailure("504")])

    async def pay(message, work):
        await work.effect("charge", charge, request=message)

    outcome = await bench.running(pay, look_up=look_up).consume(delivery(), retry_budget=200)
    assert (ending(outcome), outcome.description.code) == ("Uncertain", code)


@virtual_time
async def test_a_cancelled_invocation_does_not_wait_for_its_call():
    bench = EffectBench()

    async def pay(message, work):
        await work.effect("charge", bench.call("charge", seconds=20), request=message)

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(bench.running(pay).consume(delivery()), 1)
    assert bench.clock.monotonic() < 2


class LostRenewal(EffectBench):
    """A request's first renewal of its claim gets no response, and `meanwhile` runs before the second."""

    def route(self, **options):
        async def handler(message, work):
            await work.effect("quote", self.call("quote", seconds=25), request=None)
            return await add(message, work)

        options |= {"effects": [Effect(name="quote", repeatable=True)], "claims": Claims(lease=timedelta(seconds=30))}
        return self.consumer(handler=handler, needs_request_marker=bool, **options)

    async def request(self, meanwhile):
        self.store.on_commit = ["claim", "lose the answer", meanwhile]
        return await self.route().consume(delivery(), retry_budget=0)


@virtual_time
async def test_a_lost_response_does_not_win_back_a_request_that_another_function_key_has_completed():
    bench = LostRenewal()

    async def retry_with_another_key():
        await asyncio.sleep(600)
        retry = replace(delivery(), source="another function key")
        assert isinstance(await bench.route(store=bench.memory).consume(retry), Processed)

    assert ending(await bench.request(retry_with_another_key)) == "DuplicateOfOtherCaller"
    assert await bench.total() == 5


@virtual_time
async def test_a_request_completes_after_a_lost_response_although_its_request_marker_is_gone():
    bench = LostRenewal()

    async def remove_the_request_marker():
        [request_marker] = documents_with(bench.memory, "requestKey")
        await bench.memory.commit("1", [Delete(request_marker.id, None)])

    assert isinstance(await bench.request(remove_the_request_marker), Processed)
    assert await bench.total() == 5
