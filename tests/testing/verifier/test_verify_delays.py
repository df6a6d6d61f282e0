"""`verify` delivers a delayed message, and what follows from it, with a clock that is ahead by the delay."""

import asyncio
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from idempotent_consumers import Effect, State, TransientFailure, Versions
from idempotent_consumers.app import Topology
from idempotent_consumers.testing import verify

from ..apps import add, bank, body, failure, real_call

NOW = datetime(2100, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)
ONE = [("in", body())]


def chain(*delays, last, **last_options):
    """Return an app in which a message passes through one queue for each delay, and then reaches `last`."""
    app, options = bank()
    names = ["in", *(f"step-{number}" for number in range(len(delays)))]

    def forwarding(queue, delay):
        async def forward(message: dict, work):
            work.publish(queue.message(message, delay=delay))

        return forward

    for number, delay in enumerate(delays):
        queue = app.queue(names[number + 1])
        forward = forwarding(queue, delay)
        forward.__name__ = f"forward_{number}"
        app.on_queue(names[number], **options, publishes=[queue])(forward)
    app.on_queue(names[-1], **options | last_options)(last)
    return app


@pytest.mark.parametrize("partition", ["account", lambda _: "another"], ids=["same partition", "another"])
@pytest.mark.parametrize("delays", [[3 * DAY], [3 * DAY, None], [DAY, None, 2 * DAY]], ids=["one", "child", "chain"])
async def test_every_delivery_and_reference_run_is_at_the_due_time(delays, partition):
    days = set()

    async def last(message: dict, work):
        days.update([(work.origin.at - NOW).days, (work.delivery.enqueued_at - NOW).days])
        await add(work, 1)
        return work.origin.at.isoformat()

    result = await verify(chain(*delays, last=last, partition=partition), ONE, now=NOW, schedules=20)
    assert min(days) == 3  # Some reference runs are later, to learn that the result is a time.
    assert len(result.faults) == 5


async def test_a_retry_of_the_delayed_message_does_not_set_back_the_clock_of_what_follows():
    app, options = bank()
    later = app.queue("later")
    follow_ups = app.queue("follow-ups")

    @app.on_queue("in", **options, publishes=[later])
    async def plan(message: dict, work):
        work.publish(later.message(message, delay=DAY))

    @app.on_queue(later, **options, publishes=[follow_ups])
    async def act(message: dict, work):
        work.publish(follow_ups.message(body(at=work.origin.at)))

    @app.on_queue(follow_ups, **options)
    async def follow_up(message: dict, work):
        assert work.origin.at >= datetime.fromisoformat(message["at"])

    await verify(app, ONE, schedules=20)


async def test_a_bug_behind_a_deadline_is_found():
    async def expire(message: dict, work):
        if work.origin.at >= NOW + DAY:
            raise KeyError("misspelt")

    assert "A handler raised KeyError" in await failure(chain(DAY, last=expire), ONE, now=NOW)


async def test_a_message_for_a_fixed_time_is_never_early_and_other_inputs_keep_their_time():
    app, options = bank()
    later = app.queue("later")

    @app.on_queue("in", **options, publishes=[later])
    async def plan(message: dict, work):
        await add(work, 1, f"planned-on-day-{(work.origin.at - NOW).days}")
        work.publish(later.message(message, delay=NOW + 30 * DAY - work.origin.at))

    @app.on_queue(later, **options)
    async def act(message: dict, work):
        await add(work, 1, "early" if work.origin.at < NOW + 30 * DAY else "due")

    def invariant(run):
        assert [(each["id"], each["cents"]) for each in run.documents("accounts")] == [
            ("due", 2),
            ("planned-on-day-0", 2),
        ]

    await verify(app, ONE * 2, now=NOW, invariant=invariant, schedules=20)


async def test_a_reference_run_has_its_own_delays_and_does_not_move_the_shared_clock():
    app, options = bank()
    later = app.queue("later")
    waits = set()

    async def note(work, event):
        log = await work.get("log") or {"id": "log", "events": []}
        work.upsert(log | {"events": [*log["events"], [event, (work.origin.at - NOW).days]]})
        return len(log["events"]) + 1

    @app.on_queue("in", **options, publishes=[later])
    async def plan(message: dict, work):
        days = await note(work, "planned")
        work.publish(later.message(body(days), delay=days * DAY))

    @app.on_queue(later, **options)
    async def act(message: dict, work):
        waits.add((work.origin.at - NOW).days - message["cents"])
        await note(work, "acted")

    await verify(app, ONE * 2, now=NOW, schedules=60)
    assert waits == {0}


@pytest.mark.parametrize("versions", [None, Versions("cents", entity="account")], ids=["no versions", "versions"])
async def test_an_immediate_and_a_delayed_message_share_a_claim(versions):
    app, options = bank()
    charges = app.queue("charges")

    @app.on_queue("in", **options, publishes=[charges])
    async def plan(message: dict, work):
        work.publish(charges.message(message))
        work.publish(charges.message(message, delay=3 * DAY))

    @app.on_queue(charges, **options, identity="account", versions=versions, effects=[Effect(name="charge")])
    async def charge(message: dict, work):
        await work.effect("charge", real_call, request=message)

    await verify(app, ONE, invariant=lambda run: len(run.calls("charge")) == 1, schedules=40)


async def test_a_version_that_is_the_due_time_is_not_in_the_far_future():
    async def apply(message: dict, work):
        await add(work, 1)

    app = chain(30 * DAY, last=apply, versions=Versions("at", entity="account"))
    messages = [("in", body(at=(NOW + 30 * DAY).isoformat()))]
    await verify(app, messages, now=NOW, invariant=lambda run: bool(run.documents("accounts")), schedules=0)


async def test_a_latest_state_may_have_the_due_time_as_its_version():
    def keep(message: dict) -> State:
        return State({"id": "price"}, NOW + 30 * DAY)

    app = chain(30 * DAY, last=keep, latest_state=True)
    await verify(app, ONE, now=NOW, invariant=lambda run: bool(run.documents("accounts")), schedules=0)


@pytest.mark.parametrize("delays", [(2, 1, 0), (0, 2, 1)], ids=str)
async def test_a_delayed_message_follows_the_immediate_ones_of_its_session(delays):
    app, options = bank()
    steps = app.queue("steps", sessions=True)

    @app.on_queue("in", **options, publishes=[steps])
    async def plan(message: dict, work):
        for days in delays:
            work.publish(steps.message(body(days), delay=days * DAY, session_id="s"))

    @app.on_queue(steps, **options, sessions=True)
    async def step(message: dict, work):
        log = await work.get("log") or {"id": "log", "days": []}
        work.upsert(log | {"days": [*log["days"], message["cents"]]})

    await verify(app, ONE, invariant=lambda run: run.get("accounts", "a", "log")["days"] == [0, 1, 2], schedules=0)


async def ask_for_quote(cents, key): ...


async def test_no_message_overtakes_a_delayed_one_of_its_session_that_is_being_retried():
    app, options = bank()
    steps = app.queue("steps", sessions=True)

    @app.on_queue("in", **options, publishes=[steps])
    async def plan(message: dict, work):
        await asyncio.sleep(0 if message["cents"] else 600)
        work.publish(steps.message(message, delay=message["cents"] * DAY, session_id="s"))

    @app.on_queue(steps, **options, sessions=True, effects=[Effect(name="quote", repeatable=True)])
    async def step(message: dict, work):
        await work.effect("quote", partial(ask_for_quote, message["cents"]), request=None)
        if message["cents"] and work.delivery.attempt == 1:
            raise TransientFailure("The rates are missing.", retry_after=3600)

        log = await work.get("log") or {"id": "log", "days": []}
        work.upsert(log | {"days": [*log["days"], message["cents"]]})

    def commits_first_what_began_first(run):
        return run.get("accounts", "a", "log")["days"][0] == run.calls("quote")[0].args[0]

    await verify(app, [("in", body(1)), ("in", body(0))], invariant=commits_first_what_began_first, schedules=30)


def rescheduling(delay, message_id=None, **consumer_options):
    app, options = bank(topology=Topology.from_json({}))
    queue = app.queue("in")

    @app.on_queue(queue, **options, **consumer_options, publishes=[queue])
    async def repeat(message: dict, work):
        cents = await add(work, 1) if message_id else message["cents"]
        work.publish(queue.message(body(cents), delay=delay, message_id=message_id))

    return app


async def test_a_handler_that_reschedules_itself_gets_the_first_such_message():
    await verify(rescheduling(DAY), ONE, invariant=lambda run: len(run.published("in")) == 2, schedules=0)


async def test_a_delayed_handler_gets_each_immediate_message_that_it_publishes_to_itself():
    app, options = bank()
    queue = app.queue("in")

    @app.on_queue(queue, **options, publishes=[queue])
    async def count_down(message: dict, work):
        await add(work, 1)
        if left := message["cents"]:
            work.publish(queue.message(body(left - 1), delay=DAY if left == 2 else None))

    messages = [("in", body(2))]
    await verify(app, messages, invariant=lambda run: run.get("accounts", "a", "balance")["cents"] == 3, schedules=0)


async def test_rescheduling_under_the_same_identity_fails():
    assert "Give each one its own identity" in await failure(rescheduling(DAY, identity="account"), ONE)


async def test_an_identity_may_return_after_its_marker_has_expired():
    result = await verify(rescheduling(365 * DAY, identity="account"), ONE, schedules=0)
    assert result.outcomes["Processed"] > 0


async def test_an_identity_never_returns_to_an_entity_that_holds_its_marker():
    app, options = bank(topology=Topology.from_json({}))
    queue = app.queue("in")

    @app.on_queue(queue, **options, identity="account", entity_id="account", publishes=[queue])
    async def renew(message: dict, work):
        work.create({"id": message["account"]})
        work.publish(queue.message(message, delay=365 * DAY))

    assert "Give each one its own identity" in await failure(app, ONE)


async def test_a_value_that_cannot_be_stored_is_found_behind_a_long_delay():
    async def expire(message: dict, work):
        work.upsert({"id": "a/b"})

    assert "cannot be stored" in await failure(chain(365 * DAY, last=expire), ONE)


async def test_an_id_may_return_only_after_the_duplicate_detection_window():
    await verify(rescheduling(10 * DAY, message_id="next"), ONE, schedules=0)
    assert "A published message is lost" in await failure(rescheduling(timedelta(seconds=5), message_id="next"), ONE)
