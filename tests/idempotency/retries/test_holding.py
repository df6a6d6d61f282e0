"""Bad code holds, it does not burn messages; a message that alone fails is refused; the difference is told."""

from datetime import timedelta

import pytest

from shared.idempotency import Held, Holding, Processed, Reason, Refused, Rejected, Retrying
from tests.support.counter import FIVE, add, delivery, kinds, many


def stumbling_over(*amounts):
    """A handler with a bug that shows on some messages."""

    async def handler(message, work):
        if message["amount"] in amounts:
            raise KeyError(f"secret {message}")
        return await add(message, work)

    return handler


async def call(consumer, *deliveries, retry_budget=0.0):
    """One invocation that a bug may end."""
    try:
        return await consumer.consume_all(deliveries, retry_budget=retry_budget)
    except KeyError:
        return None


async def test_a_bug_is_tried_again_with_growing_pauses_before_the_message_is_given_back(inbox):
    """A minute inside the delivery, not a tenth of a second: ten deliveries take ten minutes."""
    consumer = inbox.consumer(handler=stumbling_over(5))
    with pytest.raises(KeyError):
        await consumer.consume(delivery(), retry_budget=210)
    assert inbox.clock.slept == [1, 2, 4, 8, 15, 15]
    retries = [event for event in inbox.events if isinstance(event, Retrying)]
    assert [event.delay for event in retries] == inbox.clock.slept
    assert {type(event.cause) for event in retries} == {KeyError}


@pytest.mark.parametrize(
    ("seconds", "retry_budget", "slept"), [(60, 5, [1, 2]), (5, 60, [1, 2]), (0, 60, []), (60, 0, [])]
)
async def test_neither_what_is_declared_nor_the_callers_retry_budget_is_exceeded(inbox, seconds, retry_budget, slept):
    """The caller knows how long the lock lasts, the consumer how long holding makes sense."""
    consumer = inbox.consumer(handler=stumbling_over(5), holding=Holding(seconds=seconds))
    with pytest.raises(KeyError):
        await consumer.consume(delivery(), retry_budget=retry_budget)
    assert inbox.clock.slept == slept


async def test_a_bug_that_heals_is_processed_in_the_same_delivery(inbox):
    """A second try after a pause succeeds: one delivery, one effect."""
    tries = iter([KeyError(), KeyError()])

    async def healing(message, work):
        if error := next(tries, None):
            raise error
        return await add(message, work)

    assert await inbox.consumer(handler=healing).consume(delivery(), retry_budget=60) == FIVE
    assert not [event for event in inbox.events if isinstance(event, Held)]


async def test_only_what_fails_runs_again(inbox):
    """Earlier events and other partitions are processed once, and do not wait for a failing event."""
    ran = []

    async def handler(message, work):
        ran.append(message["amount"])
        return await stumbling_over(2)(message, work)

    events = [delivery({"amount": n}, message_id=f"m{n}", account=at) for n, at in ((1, "1"), (2, "1"), (3, "2"))]
    await call(inbox.consumer(handler=handler), *events, retry_budget=5)
    assert (await inbox.total(), await inbox.total("2")) == (1, 3)
    assert ran.count(1) == ran.count(3) == 1
    assert ran.count(2) > 2


async def test_a_message_that_alone_fails_is_refused_after_three_calls(inbox):
    """The same code has got others through: it is the message, and people are told where it fails, not what it says."""
    consumer = inbox.consumer(handler=stumbling_over(5))
    assert await call(consumer, delivery()) is None
    await consumer.consume(delivery({"amount": 1}, message_id="m0"))
    assert await call(consumer, delivery(attempt=2)) is None
    (outcome,) = await call(consumer, delivery(attempt=3))
    assert outcome.reason is Reason.FAILED
    assert outcome.description.startswith(f"KeyError in {__name__}.stumbling_over.<locals>.handler, line ")
    assert "secret" not in outcome.description
    faults = [(event.calls, event.others_got_through) for event in inbox.events if isinstance(event, Held)]
    assert faults == [(1, False), (2, True)]


async def test_others_may_get_through_meanwhile(inbox):
    """What is processed in the same call counts: the third call ends it."""
    consumer = inbox.consumer(handler=stumbling_over(2))
    events = [delivery({"amount": n}, message_id=f"m{n}") for n in (2, 1, 3)]
    assert await call(consumer, *events) is None
    assert await call(consumer, *events) is None
    outcomes = await call(consumer, *events)
    assert isinstance(outcomes[0], Rejected)
    assert await inbox.total() == 4


async def test_while_nothing_gets_through_nothing_is_refused(inbox):
    """A bad deployment fails on everything: held, told as the code's fault, however many calls it takes."""
    consumer = inbox.consumer(handler=stumbling_over(5))
    for attempt in range(1, 20):
        assert await call(consumer, delivery(attempt=attempt), delivery(message_id="m2", attempt=attempt)) is None
    held = [event for event in inbox.events if isinstance(event, Held)]
    assert {event.others_got_through for event in held} == {False}
    assert held[-1].calls == 19


async def test_a_lone_bad_message_is_refused_after_an_hour(inbox):
    """At the head of a partition it lets nobody else through, so nothing can show that it is the only one."""
    consumer = inbox.consumer(handler=stumbling_over(5))
    assert await call(consumer, delivery()) is None
    inbox.clock.advance(3599)
    assert await call(consumer, delivery(attempt=2)) is None
    inbox.clock.advance(1)
    (outcome,) = await call(consumer, delivery(attempt=3))
    assert outcome.reason is Reason.FAILED
    assert "no other message succeeded" in outcome.description


async def test_how_many_calls_and_how_long_is_declared(inbox):
    """Two calls, or one minute."""
    consumer = inbox.consumer(handler=stumbling_over(5), holding=Holding(tries=2))
    assert await call(consumer, delivery()) is None
    await consumer.consume(delivery({"amount": 1}, message_id="m0"))
    assert kinds(await call(consumer, delivery())) == [Rejected]
    consumer = inbox.consumer(handler=stumbling_over(5), holding=Holding(longest=timedelta(minutes=1)))
    assert await call(consumer, delivery(message_id="m9")) is None
    inbox.clock.advance(60)
    assert kinds(await call(consumer, delivery(message_id="m9"))) == [Rejected]


async def test_a_duplicate_is_nobody_getting_through(inbox):
    """Only code that ran and committed shows that the code is well."""
    await inbox.consumer().consume(delivery({"amount": 1}, message_id="m0"))
    consumer = inbox.consumer(handler=stumbling_over(5))
    await consumer.consume(delivery({"amount": 1}, message_id="m0", attempt=2))
    for attempt in range(1, 6):
        assert await call(consumer, delivery(attempt=attempt)) is None


async def test_a_message_that_gets_through_after_all_begins_anew(inbox):
    """What is processed is no longer counted as failing."""
    broken = {5}

    async def handler(message, work):
        return await stumbling_over(*broken)(message, work)

    consumer = inbox.consumer(handler=handler)
    await consumer.consume(delivery({"amount": 1}, message_id="m0"))
    for attempt in (1, 2):
        assert await call(consumer, delivery(attempt=attempt)) is None
    broken.clear()
    assert kinds(await call(consumer, delivery(attempt=3))) == [Processed]


async def test_a_message_that_ended_otherwise_begins_anew(inbox):
    """Refused by the business after two failing calls and sent again: its first failure is the first."""
    message = {"says": None}

    async def handler(each, work):
        if each["amount"] == 5 and message["says"]:
            raise message["says"]
        return await add(each, work)

    consumer = inbox.consumer(handler=handler)
    for says, end in ((KeyError(), None), (KeyError(), None), (Refused("no"), [Rejected]), (KeyError(), None)):
        message["says"] = says
        outcomes = await call(consumer, delivery())
        assert outcomes is None if end is None else kinds(outcomes) == end
        await consumer.consume(delivery({"amount": 1}, message_id=f"good-{len(inbox.events)}"))


async def test_a_bug_that_meets_the_messages_own_effects_is_a_duplicate(inbox):
    """A handler that stumbles over what an earlier copy wrote: the marker is looked for before anybody is blamed."""

    async def once(message, work):
        if await work.get("account"):
            raise KeyError("there is an account already")
        return await add(message, work)

    consumer = inbox.consumer(handler=once)
    await consumer.consume(delivery())
    assert (await consumer.consume(delivery())).result == {"total": 5}


async def test_what_cannot_even_be_named_is_held_and_refused_like_any_other(inbox):
    """A declaration that stumbles before there is a key: counted by what came."""

    def identity(delivery):
        return {"m0": "a"}[delivery.message_id]

    consumer = inbox.consumer(identity=identity)
    for attempt in (1, 2):
        assert await call(consumer, delivery(attempt=attempt)) is None
    await consumer.consume(delivery(message_id="m0"))
    assert kinds(await call(consumer, delivery(attempt=3))) == [Rejected]


async def test_a_whole_batch_of_bad_code_is_held_together(inbox):
    """Fifty failing events share the pauses: a call takes its minute, not fifty."""
    consumer = inbox.consumer(handler=stumbling_over(1))
    assert await call(consumer, *many(50), retry_budget=60) is None
    assert sum(inbox.clock.slept) < 60


async def test_two_deliveries_of_a_failing_message_in_one_batch_are_refused_together(inbox):
    """A call counts once for a message, and a batch that the host runs again and again comes to its end."""
    consumer = inbox.consumer(handler=stumbling_over(1))
    bad, good = delivery({"amount": 1}, message_id="bad"), delivery(message_id="good")
    assert await call(consumer, bad, good, bad) is None
    assert await call(consumer, bad, good, bad) is None
    ends = await call(consumer, bad, good, bad)
    assert kinds(ends) == [Rejected, type(ends[1]), Rejected]
    assert {end.reason for end in (ends[0], ends[2])} == {Reason.FAILED}


async def test_a_refused_message_stays_refused_while_its_batch_runs_again(inbox):
    """Messages that began to fail at different times end in one call all the same."""
    consumer = inbox.consumer(handler=stumbling_over(1, 2))
    first, second = delivery({"amount": 1}), delivery({"amount": 2}, message_id="second", account="2")
    assert await call(consumer, first) is None
    assert await call(consumer, first, second) is None
    await consumer.consume(delivery(message_id="good"))
    assert await call(consumer, first, second) is None
    assert kinds(await call(consumer, first, second)) == [Rejected, Rejected]


@pytest.mark.parametrize(
    "changes", [{"seconds": -1}, {"tries": 0}, {"longest": timedelta()}, {"seconds": float("nan")}]
)
def test_holding_that_makes_no_sense_is_refused(changes):
    """A mistake in a declaration is found when it is made."""
    with pytest.raises(ValueError, match="Holding"):
        Holding(**changes)
