"""An effect's function must not see another value of a variable than the handler meant when it passed the function."""

# ruff: noqa: B023 - these handlers make the mistake on purpose

import asyncio
import threading
from contextlib import suppress
from functools import partial

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from idempotent_consumers import Effect, Processed
from idempotent_consumers.testing import Harness

from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.idempotency.effects import callables

from .apps import body, queue_app

PAYEES = ["ann", "bob", "cem"]


class Bank:
    def __init__(self):
        self.paid = []

    async def transfer(self, payee, key):
        self.paid.append(payee)

    async def run(self, handler, payees=PAYEES, *, repeatable=False):
        self.harness = Harness(
            queue_app(handler, effects=[Effect(name="pay", repeatable=repeatable)]), real_effects=True
        )
        return await self.harness.send("in", body(payees=payees))

    def lambdas(self, work, payees):
        return [
            work.effect("pay", lambda key: self.transfer(payee, key), key=index, request=payee)
            for index, payee in enumerate(payees)
        ]


@pytest.fixture
def bank():
    return Bank()


@settings(max_examples=30, deadline=None)
@given(st.lists(st.sampled_from(PAYEES), min_size=1, max_size=4), st.booleans(), st.booleans())
@example(["cem", "bob", "cem"], True, False)
def test_lambdas_pay_everybody_or_nobody(payees, is_in_turn, repeatable):
    bank = Bank()

    async def handler(message: dict, work):
        lock = asyncio.Semaphore(1 if is_in_turn else len(payees))

        async def limited(call):
            async with lock:
                await call

        await asyncio.gather(*map(limited, bank.lambdas(work, message["payees"])), return_exceptions=True)

    if len(set(payees)) == 1:
        asyncio.run(bank.run(handler, payees, repeatable=repeatable))
        assert bank.paid == payees
    else:
        with pytest.raises(LikelyMistake, match="`payee`"):
            asyncio.run(bank.run(handler, payees, repeatable=repeatable))
        assert bank.paid == []


async def test_a_correct_call_in_a_faulty_gather_is_not_made_and_nothing_is_committed(bank):
    async def handler(message: dict, work):
        fee = work.effect("pay", partial(bank.transfer, "the bank"), key="fee", request=None)
        with suppress(Exception):
            await asyncio.gather(fee, *bank.lambdas(work, message["payees"]))
        work.create({"id": "paid"})

    with pytest.raises(LikelyMistake, match=r"effect pay .*`payee`"):
        await bank.run(handler)
    assert bank.paid == []
    assert await bank.harness.documents("accounts") == []


async def test_the_key_does_not_replace_a_value_that_a_lambda_has_bound(bank):
    async def handler(message: dict, work):
        for payee in message["payees"]:
            await work.effect("pay", lambda payee=payee: bank.transfer(payee, ""), key=payee, request=payee)

    with pytest.raises(TypeError, match="lambda key, payee=payee"):
        await bank.run(handler)
    assert bank.paid == []


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_change_after_another_effect_has_started_is_found(bank, is_deleted):
    async def handler(message: dict, work):
        payee = "ann"
        call = work.effect("pay", lambda key: bank.transfer(payee, key), request=payee)
        await work.effect("pay", partial(bank.transfer, "the bank"), key="fee", request=None)
        if is_deleted:
            del payee
        else:
            payee = "bob"
        await call

    with pytest.raises(LikelyMistake, match="`payee`"):
        await bank.run(handler)
    assert bank.paid == ["the bank"]


async def test_values_that_cannot_be_compared_are_equal_only_if_they_are_the_same(bank):
    class Array:
        __hash__ = None

        def __eq__(self, other):
            raise ValueError("The truth value of an array is ambiguous.")

    async def handler(message: dict, work):
        await asyncio.gather(
            *[
                work.effect("pay", lambda key: bank.transfer(array, key), key=id(array), request=None)
                for array in arrays
            ]
        )

    arrays = [Array()]
    assert await bank.run(handler) == Processed(None)

    arrays = [Array(), Array()]
    with pytest.raises(LikelyMistake, match="`array`"):
        await bank.run(handler)


async def test_a_thread_of_a_def_handler_does_not_pay_a_later_item(bank, monkeypatch):
    was_passed = threading.Event()
    has_changed = threading.Event()

    def pause_after_passing(request, digest=callables.digest_and_essence):
        was_passed.set()
        has_changed.wait(10)
        return digest(request)

    def handler(message: dict, work):
        def pay():
            with suppress(LikelyMistake):
                work.effect("pay", lambda key: bank.paid.append(payee), request="ann")

        payee = "ann"
        thread = threading.Thread(target=pay)
        thread.start()
        was_passed.wait(10)
        payee = "bob"
        has_changed.set()
        thread.join()

    monkeypatch.setattr(callables, "digest_and_essence", pause_after_passing)
    with pytest.raises(LikelyMistake, match="`payee`"):
        await bank.run(handler)
    assert bank.paid == []


def correct_handlers(transfer):
    async def awaits_each(message: dict, work):
        for payee in message["payees"]:
            await work.effect("pay", lambda key: transfer(payee, key), key=payee, request=payee)

    def loops_in_a_thread(message: dict, work):
        for payee in message["payees"]:
            work.effect("pay", lambda key: transfer(payee, key), key=payee, request=payee)

    async def rebinds_an_equal_value(message: dict, work):
        calls = []
        for payee in message["payees"]:
            keys = {"account": message["account"]}
            calls.append(work.effect("pay", lambda _, payee=payee: transfer(payee, keys), key=payee, request=payee))
        await asyncio.gather(*calls)

    async def has_a_coroutine_for_each(message: dict, work):
        async def pay(payee):
            await work.effect("pay", lambda key: transfer(payee, key), key=payee, request=payee)

        await asyncio.gather(*map(pay, message["payees"]))

    async def assigns_a_variable_later(message: dict, work):
        calls = [
            work.effect("pay", lambda _, payee=payee: transfer(payee, token), key=payee, request=payee)
            for payee in message["payees"]
        ]
        token = object()
        await asyncio.gather(*calls)

    async def has_an_optional_key(message: dict, work):
        async def pay_ann(key="none"):
            await transfer("ann", key)

        await work.effect("pay", pay_ann, key="ann", request=None)
        for payee in message["payees"][1:]:
            await work.effect("pay", lambda key=None: transfer(payee, key), key=payee, request=payee)

    async def drops_a_call(message: dict, work):
        payee = "nobody"
        work.effect("pay", lambda key: transfer(payee, key), request=payee).close()
        for payee in message["payees"]:
            await work.effect("pay", partial(transfer, payee), key=payee, request=payee)

    async def shares_state_behind_a_partial(message: dict, work):
        count = 0

        async def counted(payee, key):
            nonlocal count
            count += 1
            await transfer(payee, key)

        calls = [work.effect("pay", partial(counted, payee), key=payee, request=payee) for payee in message["payees"]]
        for call in calls:
            await call

    return {name: handler for name, handler in locals().items() if name != "transfer"}


@pytest.mark.parametrize("name", list(correct_handlers(None)))
async def test_a_correct_handler_pays_each_item(bank, name):
    assert await bank.run(correct_handlers(bank.transfer)[name]) == Processed(None)
    assert bank.paid == PAYEES
