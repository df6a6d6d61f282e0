"""A step's outcome stands only for the request that its call was made for."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest
from pydantic import BaseModel, SecretStr

from shared.idempotency import (
    Done,
    Effect,
    LikelyMistake,
    NotPerformed,
    Processed,
    Refused,
    TransientFailure,
    close_claim,
    lift_refusal,
    resolve_effect,
)
from shared.idempotency.effects.requests import digest_and_essence
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time

DAY = timedelta(days=1)


def request_digest(request):
    return digest_and_essence(request)[0]


@dataclass
class Transfer:
    iban: str
    reference: str | None = None


class Payout(EffectBench):
    """Pays out `cents`, which changes between deliveries as a balance would. The handler catches every exception."""

    def __init__(self, *, explicit=True, before=(), after=(), **declared):
        super().__init__()
        self.cents, self.explicit, self.can_finish = 100, explicit, False
        self._before, self._after = list(before), list(after)
        if declared.pop("can_look_up", False):
            declared["look_up"] = self.look_up
        self.payer = self.running(self._handle, **declared)

    async def _pay(self, cents, key):
        return await self.call(cents, before=self._before, after=self._after)(key)

    async def _handle(self, _, work):
        receipt, request = None, {"cents": self.cents} if self.explicit else None
        with suppress(Exception):
            receipt = await work.effect("charge", partial(self._pay, self.cents), request=request)
        if not self.can_finish:
            raise TransientFailure("later")
        return receipt

    async def again_with(self, cents):
        with pytest.raises(TransientFailure, match="later"):
            await self.payer.consume(delivery(), retry_budget=0)
        self.cents, self.can_finish = cents, True
        return await self.payer.consume(delivery(attempt=2), retry_budget=200)

    async def operate(self, action, *arguments, **options):
        (claim,) = await self.listed()
        await action(self.payer, "1", claim.document.id, *arguments, **options)
        return await self.payer.consume(delivery())


@virtual_time
async def test_a_result_is_replayed_for_the_same_request():
    payout = Payout()
    assert (await payout.again_with(100), payout.done) == (Processed(100), [100])


@pytest.mark.parametrize("after", [[], [TransientFailure("504")]], ids=["recorded", "looked up"])
@virtual_time
async def test_a_result_is_never_returned_for_another_request(after):
    payout = Payout(after=after, can_look_up=True, keys_honoured_for=DAY)
    outcome = await payout.again_with(150)
    assert (ending(outcome), payout.done, await payout.alerts(payout.payer)) == ("Unaccounted", [100], [True])
    assert "another request" in outcome.description
    assert "`effects close`" in outcome.description


@virtual_time
async def test_another_request_for_a_recorded_call_is_rejected_without_asking_the_provider():
    asked = []

    async def look_up(key):
        asked.append(key)

    assert ending(await Payout(look_up=look_up).again_with(150)) == "Unaccounted"
    assert asked == []


@virtual_time
async def test_a_call_without_a_request_stores_no_digest():
    payout = Payout(explicit=False)
    with pytest.raises(TransientFailure):
        await payout.payer.consume(delivery(), retry_budget=0)

    (claim,) = await payout.listed()
    assert claim.document.body["marker"]["effects"]["charge"].keys().isdisjoint({"request", "essence"})


@virtual_time
async def test_a_call_in_doubt_is_not_repeated_with_another_request():
    payout = Payout(before=[TransientFailure("504")], keys_honoured_for=DAY)
    outcome = await payout.again_with(150)
    assert (ending(outcome), payout.done) == ("Uncertain", [])
    assert "request has changed" in outcome.description
    assert await payout.operate(resolve_effect, "charge", None) == Processed(150)


@virtual_time
async def test_a_call_that_an_operator_confirmed_keeps_its_request():
    payout = Payout(after=[TransientFailure("504")], keys_honoured_for=DAY)
    await payout.again_with(150)
    assert ending(await payout.operate(resolve_effect, "charge", Done(100))) == "Unaccounted"


@pytest.mark.parametrize("failure", [NotPerformed("429"), Refused("no funds"), TransientFailure("504")], ids=repr)
@virtual_time
async def test_the_request_may_change_if_the_call_did_not_happen(failure):
    payout = Payout(before=[failure], can_look_up=True, keys_honoured_for=DAY)
    assert (await payout.again_with(150), payout.done, await payout.listed()) == (Processed(150), [150], [])


@virtual_time
async def test_the_new_request_is_stored_before_its_call():
    payout = Payout(before=[TransientFailure("504")], can_look_up=True)
    stored, pay = [], payout._pay

    async def note(cents, key):
        ((_, document),) = await payout.memory.claimed(payout.clock.now(), payout.clock.now() + DAY)
        stored.append(document.body["marker"]["effects"]["charge"])
        return await pay(cents, key)

    payout._pay = note
    await payout.again_with(150)
    assert [each["request"] for each in stored] == [request_digest({"cents": cents}) for cents in (100, 150)]
    assert [set(each) for each in stored] == [{"begunAt", "request"}] * 2


@virtual_time
async def test_lifting_helps_only_once_the_request_is_the_same_again():
    payout = Payout()
    await payout.again_with(150)
    assert ending(await payout.operate(lift_refusal)) == "Unaccounted"
    payout.cents = 100
    assert (await payout.operate(lift_refusal), payout.done) == (Processed(100), [100])


@virtual_time
async def test_an_operator_can_accept_a_result_for_the_new_request():
    payout = Payout()
    await payout.again_with(150)
    assert await payout.operate(resolve_effect, "charge", Done("topped up"), correct=True) == Processed("topped up")
    assert payout.done == [100]


@virtual_time
async def test_an_operator_can_close_the_message():
    payout = Payout()
    await payout.again_with(150)
    assert (ending(await payout.operate(close_claim)), await payout.listed()) == ("Refused", [])


@pytest.mark.parametrize("explicit", [True, False])
@virtual_time
async def test_adding_or_removing_the_request_strands_no_claim(explicit):
    payout = Payout(explicit=explicit)
    with pytest.raises(TransientFailure):
        await payout.payer.consume(delivery(), retry_budget=0)
    payout.explicit, payout.can_finish = not explicit, True
    assert await payout.payer.consume(delivery(attempt=2)) == Processed(100)


@virtual_time
async def test_a_claim_holds_no_value_of_the_request():
    bench = EffectBench()

    async def transfer(iban, key):
        raise TransientFailure("504")

    async def pay(_, work):
        await work.effect(
            "charge", partial(transfer, "DE02120300000000202051"), request=Transfer("DE02120300000000202051")
        )

    await bench.running(pay).consume(delivery())
    (claim,) = await bench.listed()
    assert claim.marker.effects["charge"].request
    assert claim.marker.effects["charge"].essence
    assert "DE0212" not in json.dumps(claim.document.body)


@virtual_time
async def test_completed_effect_accounts_for_the_call_whatever_its_request():
    bench, amounts = EffectBench(), [100, 150]

    async def pay(_, work):
        cents = amounts.pop(0)
        if done := await work.completed_effect("charge"):
            return cents - done.result
        await work.effect("charge", bench.call(cents), request=cents)
        raise TransientFailure("later")

    assert await bench.running(pay).consume(delivery()) == Processed(50)


@virtual_time
async def test_the_request_is_read_when_the_handler_passes_it():
    bench, runs = EffectBench(), [1, 2]

    async def pay(_, work):
        request = {"cents": 100}
        call = work.effect("charge", bench.call("ch"), request=request)
        request["cents"] = runs.pop()
        await call
        if runs:
            raise TransientFailure("later")

    assert await bench.running(pay).consume(delivery()) == Processed(None)


@pytest.mark.parametrize("request_", [object(), {"data": 1j}, {(1, object()): 2}], ids=range(3))
@virtual_time
async def test_a_request_without_a_json_form_fails_before_the_call(request_):
    bench = EffectBench()

    async def pay(_, work):
        with suppress(Exception):
            await work.effect("charge", bench.call("ch"), request=request_)

    with pytest.raises(TypeError, match="request of effect charge must be JSON"):
        await bench.running(pay).consume(delivery(), retry_budget=0)
    assert bench.done == []


@virtual_time
async def test_a_loop_over_different_requests_needs_keys():
    bench = EffectBench()
    charge = bench.call("ch")

    async def pay(_, work):
        for cents in (1, 2):
            await work.effect("charge", charge, request=cents)

    with pytest.raises(ValueError, match="key=item"):
        await bench.running(pay).consume(delivery(), retry_budget=0)


@pytest.mark.parametrize("request_", [None, 5])
@pytest.mark.parametrize("rebuild", [partial, lambda call: call], ids=["new callable", "same callable"])
@virtual_time
async def test_a_loop_over_equal_items_fails_even_if_caught(request_, rebuild):
    bench = EffectBench()
    charge = bench.call("ch")

    async def pay(_, work):
        for _ in range(2):
            with suppress(Exception):
                await work.effect("charge", rebuild(charge), request=request_)

    with pytest.raises(LikelyMistake, match="key=item"):
        await bench.running(pay).consume(delivery(), retry_budget=0)
    assert (bench.done, len(await bench.listed())) == (["ch"], 1)


@pytest.mark.parametrize(
    ("request_", "failure"),
    [
        (5, TransientFailure("504")),
        (5, NotPerformed("429")),
        (5, Refused("no")),
        (None, TransientFailure("504")),
        (None, NotPerformed("429")),
    ],
    ids=repr,
)
@virtual_time
async def test_a_retry_loop_is_no_mistake(request_, failure):
    bench = EffectBench()
    calls = {"charge": bench.call("charge"), "ship": bench.call("ship", before=[failure])}

    async def order(_, work):
        for _ in range(3):
            with suppress(TransientFailure, Refused):
                return [await work.effect(name, partial(calls[name]), request=request_) for name in calls]
        return "refused"

    outcome = await bench.running(order, keys_honoured_for=DAY).consume(delivery(), retry_budget=0)
    assert outcome == Processed("refused" if isinstance(failure, Refused) else ["charge", "ship"])


@virtual_time
async def test_without_requests_a_loop_does_not_take_one_refusal_for_every_item():
    bench = EffectBench()

    async def pay(_, work):
        for card, failures in (("declined", [Refused("no")]), ("good", [])):
            with suppress(Refused):
                await work.effect("charge", bench.call(card, before=failures), request=None)

    with pytest.raises(LikelyMistake, match="key=item"):
        await bench.running(pay).consume(delivery(), retry_budget=0)


@pytest.mark.parametrize(("failure", "repeatable"), [(Refused("no"), False), (ConnectionError(), True)], ids=repr)
@virtual_time
async def test_without_requests_a_failure_that_needs_no_retry_hides_no_missing_key(failure, repeatable):
    bench = EffectBench()

    async def pay(_, work):
        for item in "ab":
            await work.effect("charge", bench.call(item), request=None)
            with suppress(Refused, ConnectionError):
                await work.effect("mail", bench.call("mail", before=[failure]), key=item, request=item)

    consumer = bench.consumer(handler=pay, effects=[Effect(name="charge"), Effect(name="mail", repeatable=repeatable)])
    with pytest.raises(LikelyMistake, match="key=item"):
        await consumer.consume(delivery(), retry_budget=0)


@pytest.mark.parametrize("repeatable", [False, True])
@virtual_time
async def test_without_requests_one_failure_allows_one_retry(repeatable):
    bench, failures = EffectBench(), [NotPerformed("429")]

    async def pay(_, work):
        for item in "aab":
            with suppress(NotPerformed):
                await work.effect("charge", bench.call(item, before=failures), request=None)

    with pytest.raises(LikelyMistake, match="key=item"):
        await bench.running(pay, repeatable=repeatable).consume(delivery(), retry_budget=0)
    assert bench.done == ["a"]


@virtual_time
async def test_a_retry_with_the_same_request_may_bind_other_values():
    bench, failures = EffectBench(), [TransientFailure("504")]

    async def pay(_, work):
        for token in ("expired", "fresh"):
            with suppress(TransientFailure):
                return await work.effect("charge", bench.call(token, before=failures), request=100)
        return None

    assert await bench.running(pay, keys_honoured_for=DAY).consume(delivery()) == Processed("fresh")


@virtual_time
async def test_a_handler_cannot_change_a_recorded_result():
    bench, outages = EffectBench(), [TransientFailure("later")]

    async def pay(message, work):
        lines = await work.effect("charge", bench.call(["paid"]), request=message)
        lines.append("mine")
        if outages:
            raise outages.pop()
        return lines

    assert await bench.running(pay).consume(delivery()) == Processed(["paid", "mine"])


@pytest.mark.parametrize("calls", [1, 3])
@virtual_time
async def test_a_new_message_costs_one_write_for_each_call_and_no_read(calls):
    bench, requests = EffectBench(), []
    read, commit = bench.store.read, bench.store.commit
    bench.store.read = lambda *arguments, **options: requests.append("read") or read(*arguments, **options)
    bench.store.commit = lambda *arguments: requests.append("commit") or commit(*arguments)

    async def pay(_, work):
        await asyncio.gather(*(work.effect("charge", bench.call(n), key=n, request=n) for n in range(calls)))

    assert await bench.running(pay, look_up=bench.look_up).consume(delivery()) == Processed(None)
    assert requests == ["commit"] * (calls + 1)


@dataclass
class Amount:
    cents: int


class Order(BaseModel):
    cents: int


def test_equal_requests_have_one_digest():
    assert request_digest({"a": 1.0, 2: (3,)}) == request_digest({2: [3], "a": 1})
    assert request_digest(Order(cents=1)) == request_digest(Amount(1)) == request_digest({"cents": 1})
    assert len({request_digest(each) for each in (1, "1", True, 1.5, [1, 2], [2, 1], {}, [], 0, "")}) == 10


def test_a_secret_is_part_of_the_request():
    class Card(BaseModel):
        number: SecretStr

    assert request_digest(Card(number="1")) == request_digest({"number": "1"}) != request_digest(Card(number="2"))


def test_the_stored_digests_do_not_change():
    assert request_digest({"cents": 100, "to": "é"}) == "7660996243794d2ca03cd048e5b86325"


_OTHER_PROCESS = """
from pydantic import BaseModel, Field
from shared.idempotency.effects.requests import digest_and_essence
class Mail(BaseModel):
    to: set[str] = Field(alias="To")
request = {"mails": [Mail(To=set("abcdefgh"))]}
print(digest_and_essence(request)[0])
"""


def test_a_digest_is_the_same_in_every_process():
    run = partial(subprocess.check_output, [sys.executable, "-c", _OTHER_PROCESS], timeout=60)
    assert run(env=os.environ | {"PYTHONHASHSEED": "1"}) == run(env=os.environ | {"PYTHONHASHSEED": "2"})
