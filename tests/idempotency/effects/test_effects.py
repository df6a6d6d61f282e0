"""Calls that cannot join the commit: claimed, performed and confirmed, once for a message whatever happens."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pytest

from shared.idempotency import (
    Busy,
    Duplicate,
    Effect,
    Processed,
    Reason,
    Refused,
    Rejected,
    TransientFailure,
    UnitOfWork,
)
from tests.support.counter import Bench, delivery, kinds, many
from tests.support.payments import DAY, LEASE, Provider, WorkerDied, paying


async def test_one_effect_costs_one_round_trip_more() -> None:
    """Claim and confirm; the receipt is in the result that duplicates get."""
    bench, provider = Bench(), Provider()
    consumer = paying(bench, provider)
    outcome = await consumer.consume(delivery())
    assert isinstance(outcome, Processed)
    assert bench.store.calls == ["commit", "read", "commit"]  # the read is the handler's
    assert isinstance(await consumer.consume(delivery(attempt=2)), Duplicate)
    assert (len(provider.charges), await bench.total()) == (1, 1)


async def test_each_further_effect_costs_one_more() -> None:
    """What the first has answered is written before the second is called."""
    bench, provider = Bench(), Provider()
    await paying(bench, provider, "charge", "ship").consume(delivery())
    assert bench.store.calls.count("commit") == 3
    assert len(set(provider.charges)) == 2


async def test_one_id_in_two_partitions_is_two_effects() -> None:
    """They are two messages: the other side must not take the second call for a repetition."""
    bench, provider = Bench(), Provider()
    consumer = paying(bench, provider)
    for account in ("1", "2"):
        assert isinstance(await consumer.consume(delivery(account=account)), Processed)
    assert len(provider.charges) == 2


async def test_a_handler_that_runs_again_repeats_no_effect() -> None:
    """It lost a document to another message; the receipt is the first one's."""
    bench, provider = Bench(), Provider()

    async def somebody_else() -> None:
        await bench.consumer().consume(delivery(message_id="other"))

    bench.store.on_commit = [lambda: asyncio.sleep(0), somebody_else]
    assert isinstance(await paying(bench, provider).consume(delivery()), Processed)
    assert (provider.calls, await bench.total()) == (1, 6)


async def test_a_handler_that_fails_after_its_effect_repeats_it_on_no_delivery() -> None:
    """The results are kept in the claim when the message is given back."""
    bench, provider = Bench(), Provider()
    broken = bench.consumer(handler=failing_after(provider.charge), effects=(Effect(name="charge"),), claims=LEASE)
    with pytest.raises(ZeroDivisionError):
        await broken.consume(delivery(), retry_budget=0)
    assert isinstance(
        await paying(bench, provider, keys_honoured_for=timedelta()).consume(delivery(attempt=2)), Processed
    )
    assert provider.calls == 1


def failing_after(perform: Callable[[str], Coroutine[Any, Any, Any]]) -> Any:
    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        await work.effect("charge", perform, request=message)
        raise ZeroDivisionError

    return handle


async def test_an_answer_that_is_lost_is_asked_for() -> None:
    """The provider charged and did not say so: the next try looks it up."""
    bench, provider = Bench(), Provider(honours_keys=False)
    provider.after = [TransientFailure("no answer")]
    outcome = await paying(bench, provider, look_up=provider.look_up).consume(delivery())
    assert isinstance(outcome, Processed)
    assert (provider.calls, len(provider.charges)) == (1, 1)


async def test_a_call_that_was_not_done_is_made() -> None:
    """The provider was down and knows nothing of it."""
    bench, provider = Bench(), Provider(honours_keys=False)
    provider.before = [TransientFailure("down"), TransientFailure("still down")]
    consumer = paying(bench, provider, look_up=provider.look_up)
    assert isinstance(await consumer.consume(delivery(), retry_budget=300), Processed)
    assert (provider.calls, len(provider.charges)) == (3, 1)


async def test_a_provider_that_honours_keys_is_asked_again_with_the_same() -> None:
    """Nothing else is needed."""
    bench, provider = Bench(), Provider()
    provider.after = [TransientFailure("no answer")]
    assert isinstance(await paying(bench, provider).consume(delivery()), Processed)
    assert (provider.calls, len(provider.charges)) == (2, 1)


@pytest.mark.parametrize("can_be_asked", [False, True])
async def test_what_nobody_can_say_is_uncertain_and_never_repeated(can_be_asked: bool) -> None:
    """The message is refused, and so is every copy of it."""
    bench, provider = Bench(), Provider(honours_keys=False)
    provider.after = [TransientFailure("no answer")]
    consumer = paying(bench, provider, **{"look_up": provider.cannot_say} if can_be_asked else {})
    for attempt in (1, 2, 1):
        outcome = await consumer.consume(delivery(attempt=attempt))
        assert isinstance(outcome, Rejected)
        assert outcome.reason is Reason.UNCERTAIN
    assert (provider.calls, await bench.total()) == (1, 0)


async def test_a_key_that_the_provider_has_forgotten_is_not_used_again() -> None:
    """After a day it would charge a second time."""
    bench, provider = Bench(), Provider()
    provider.after = [TransientFailure("no answer")]
    consumer = paying(bench, provider)
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    bench.clock.advance(DAY.total_seconds())
    outcome = await consumer.consume(delivery(attempt=2))
    assert isinstance(outcome, Rejected)
    assert (outcome.reason, provider.calls) == (Reason.UNCERTAIN, 1)


async def test_a_refusal_of_the_other_side_is_everybodys_answer() -> None:
    """Written down: a copy does not call again."""
    bench, provider = Bench(), Provider()
    provider.before = [Refused("no such card")]
    consumer = paying(bench, provider)
    for attempt in (1, 2, 1):
        assert await consumer.consume(delivery(attempt=attempt)) == Rejected(Reason.REFUSED, "no such card")
    assert provider.calls == 1


async def test_who_meets_a_claim_waits_and_gives_the_message_back() -> None:
    """One works; the other looks again until it has no time left, and is busy, which is no failure."""
    bench, provider = Bench(), Provider()
    went_on, second = asyncio.Event(), []

    async def slow(key: str) -> Any:
        second.append(await paying(bench, provider).consume(delivery(attempt=2), retry_budget=5))
        went_on.set()
        return await provider.charge(key)

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await work.effect("charge", slow, request=message)

    first = bench.consumer(handler=handle, effects=(Effect(name="charge", keys_honoured_for=DAY),), claims=LEASE)
    assert isinstance(await first.consume(delivery()), Processed)
    assert kinds(second) == [Busy]
    assert provider.calls == 1


async def test_a_claim_of_the_dead_is_taken_over_after_its_time() -> None:
    """Not before lease and skew are over; then the provider is asked before anything is repeated."""
    bench, provider = Bench(), Provider(honours_keys=False)

    async def die(key: str) -> Any:
        await provider.charge(key)
        raise WorkerDied

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await work.effect("charge", die, request=message)

    dying = bench.consumer(handler=handle, effects=(Effect(name="charge"),), claims=LEASE)
    with pytest.raises(WorkerDied):
        await dying.consume(delivery())
    heir = paying(bench, provider, look_up=provider.look_up)
    assert isinstance(await heir.consume(delivery(attempt=2), retry_budget=60), Busy)
    assert isinstance(await heir.consume(delivery(attempt=3), retry_budget=60), Processed)
    assert (provider.calls, len(provider.charges)) == (1, 1)


async def test_a_zombies_confirmation_changes_nothing() -> None:
    """It outlived its claim; another has taken the message over and finished it."""
    bench, provider = Bench(), Provider()

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        result = await work.effect("charge", provider.charge, request=message)
        bench.clock.advance(1000)
        heirs.append(await paying(bench, provider).consume(delivery(attempt=2)))
        return result

    heirs: list[Any] = []
    zombie = bench.consumer(handler=handle, effects=(Effect(name="charge", keys_honoured_for=DAY),), claims=LEASE)
    assert isinstance(await zombie.consume(delivery()), Duplicate)
    assert kinds(heirs) == [Processed]
    assert (len(provider.charges), await bench.total()) == (1, 1)


@pytest.mark.parametrize("write", [0, 1])
async def test_a_lost_answer_of_the_database_repeats_no_effect(write: int) -> None:
    """Neither that of the claim nor that of the confirmation."""
    bench, provider = Bench(), Provider(honours_keys=False)
    steps: list[Any] = [lambda: asyncio.sleep(0)] * write
    bench.store.on_commit = [*steps, "lose the answer"]
    assert isinstance(await paying(bench, provider).consume(delivery()), Processed)
    assert (provider.calls, await bench.total()) == (1, 1)


async def test_deliveries_with_effects_share_no_commit() -> None:
    """One after the other, each claimed and confirmed by itself."""
    bench, provider = Bench(), Provider()
    outcomes = await paying(bench, provider).consume_all(many(3))
    assert kinds(outcomes) == [Processed] * 3
    assert (bench.store.calls.count("commit"), len(set(provider.charges)), await bench.total()) == (6, 3, 3)


async def test_a_claim_is_renewed_while_a_call_goes_on() -> None:
    """A long call outlives the lease, and its claim with it."""
    bench, provider = Bench(), Provider()

    async def long(key: str) -> Any:
        for _ in range(12):
            await asyncio.sleep(0)
        return await provider.charge(key)

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await work.effect("charge", long, request=message)

    effect = Effect(name="charge", deadline=timedelta(hours=1))
    consumer = bench.consumer(handler=handle, effects=(effect,), claims=LEASE)
    assert isinstance(await consumer.consume(delivery()), Processed)
    assert bench.store.calls.count("commit") > 3


async def test_a_call_ends_with_its_claim() -> None:
    """The claim cannot be renewed: before somebody else may take it over the call is given up."""
    bench, provider = Bench(), Provider()
    cancelled = []

    async def endless(_: str) -> Any:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.append(bench.clock.monotonic())
            raise

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await work.effect("charge", endless, request=message)

    bench.store.on_commit = [lambda: asyncio.sleep(0), *[TransientFailure("down")] * 50]
    effect = Effect(name="charge", deadline=timedelta(hours=1), look_up=provider.look_up)
    began = bench.clock.monotonic()
    with pytest.raises(TransientFailure, match="did not respond"):
        await bench.consumer(handler=handle, effects=(effect,), claims=LEASE).consume(delivery(), retry_budget=0)
    assert cancelled[0] - began <= LEASE.lease.total_seconds()


async def test_an_effect_that_is_not_declared_is_a_programming_error() -> None:
    """Nobody would find out what became of it."""
    bench, provider = Bench(), Provider()
    consumer = bench.consumer(handler=failing_after(provider.charge))
    with pytest.raises(LookupError, match="declares no effect 'charge'"):
        await consumer.consume(delivery(), retry_budget=0)
    assert provider.calls == 0


async def test_effects_asked_for_at_once_are_performed_one_after_the_other() -> None:
    """They share one claim, and the second finds the first in it."""
    bench, provider = Bench(), Provider(honours_keys=False)

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await asyncio.gather(
            *(work.effect(name, provider.charge, request=message) for name in ("charge", "ship"))
        )

    effects = (Effect(name="charge"), Effect(name="ship"))
    outcome = await bench.consumer(handler=handle, effects=effects, claims=LEASE).consume(delivery())
    assert isinstance(outcome, Processed)
    assert (provider.calls, len(set(provider.charges))) == (2, 2)


async def test_a_handler_does_not_go_on_without_knowing() -> None:
    """It caught the failure of a call that may have been made: committing without it would hide a charge."""
    bench, provider = Bench(), Provider()
    provider.after = [TimeoutError()]

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        with suppress(TimeoutError):
            await work.effect("charge", provider.charge, request=message)
        return "charged later"

    outcome = await bench.consumer(handler=handle, effects=(Effect(name="charge"),), claims=LEASE).consume(delivery())
    assert isinstance(outcome, Rejected)
    assert outcome.reason is Reason.UNCERTAIN


async def test_a_handler_that_goes_another_way_leaves_no_charge_behind() -> None:
    """Its worker died in a call; the next one finds things changed, and does not ask for the effect."""
    bench, provider = Bench(), Provider()
    provider.after = [WorkerDied()]  # type: ignore[list-item]
    with pytest.raises(WorkerDied):
        await paying(bench, provider).consume(delivery())
    bench.clock.advance(1000)
    outcome = await bench.consumer(effects=(Effect(name="charge"),), claims=LEASE).consume(delivery(attempt=2))
    assert isinstance(outcome, Rejected)
    assert (outcome.reason, await bench.total()) == (Reason.UNCERTAIN, 0)


async def test_a_refusal_that_cannot_be_written_at_once_is_not_asked_for_again() -> None:
    """The other side said no; only the database was away."""
    bench, provider = Bench(), Provider(honours_keys=False)
    provider.before = [Refused("no such card")]
    bench.store.on_commit = [lambda: asyncio.sleep(0), TransientFailure("down")]
    assert await paying(bench, provider).consume(delivery()) == Rejected(Reason.REFUSED, "no such card")
    assert provider.calls == 1


async def test_what_was_claimed_and_never_called_is_not_uncertain() -> None:
    """The claim of the second effect failed: its call was not made, and the next delivery makes it."""
    bench, provider = Bench(), Provider(honours_keys=False)
    consumer = paying(bench, provider, "charge", "ship")
    bench.store.on_commit = [lambda: asyncio.sleep(0), TransientFailure("down")]
    with pytest.raises(TransientFailure):
        await consumer.consume(delivery(), retry_budget=0)
    assert isinstance(await consumer.consume(delivery(attempt=2)), Processed)
    assert (provider.calls, len(set(provider.charges))) == (2, 2)


async def test_an_answer_counts_although_the_claim_was_lost_meanwhile() -> None:
    """The renewal met another's claim, and the answer was there by then: it is known, and not asked for again."""
    bench, provider = Bench(), Provider(honours_keys=False)
    answered = asyncio.Event()

    async def slow(key: str) -> Any:
        await answered.wait()
        return await provider.charge(key)

    async def handle(message: dict[str, Any], work: UnitOfWork) -> Any:
        return await work.effect("charge", slow, request=message)

    async def answer() -> None:
        answered.set()
        await asyncio.sleep(0)
        await asyncio.sleep(0)

    bench.store.on_commit = [lambda: asyncio.sleep(0), "lose the answer", answer]
    effect = Effect(name="charge", deadline=timedelta(hours=1))
    assert isinstance(
        await bench.consumer(handler=handle, effects=(effect,), claims=LEASE).consume(delivery()), Processed
    )
    assert provider.calls == 1
