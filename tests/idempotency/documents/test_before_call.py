"""A run that makes an external call is serializable: it counts as having happened at the check before its call."""

import asyncio

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Create, Effect, Occurrence, Processed, Reason, Refused, Stale, Superseded, Upsert
from shared.idempotency.documents.fence_document import FENCE
from shared.testing import Harness
from tests.idempotency.slow_store import slow_bench
from tests.support.counter import delivery
from tests.support.effect_bench import virtual_time

EFFECTS = [Effect(name="mail"), Effect(name="quote", repeatable=True)]
MOVED = Upsert("address", {"city": "Rome"})
FENCED = Upsert(FENCE, {})


class Mailing:
    """A handler that follows `steps`. Another writer commits `changes` at the step `other`, or during a call."""

    def __init__(self, steps, *changes):
        self.bench = slow_bench(handler=self.handle)
        self.steps = steps.split(", ")
        self.changes = changes
        self.mails = []

    async def run(self):
        await self.bench.memory.commit("1", [Create("address", {"city": "Oslo"}), Create("status", {})])
        return await self.bench.consumer(effects=EFFECTS).consume(delivery(), retry_budget=60)

    async def change(self):
        changes, self.changes = self.changes, ()
        if changes:
            await self.bench.memory.commit("1", changes)

    async def handle(self, message, work):
        address = {"city": None}

        async def mail(_key):
            self.mails.append(address["city"])
            await self.change()

        for position, step in enumerate(self.steps):
            match step.split():
                case ["get"]:
                    address = await work.get("address")
                case ["find"]:
                    [address] = await work.find({"id": "address"})
                case ["find", id]:
                    [address] = await work.find({"id": id}) or [address]
                case ["view", id]:
                    await work.get(id)
                case ["rewrite"]:
                    work.replace(address)
                case ["upsert", id]:
                    work.upsert({"id": id, "city": address["city"]})
                case ["other"]:
                    await self.change()
                case ["quote"]:
                    await work.effect("quote", lambda _: asyncio.sleep(0), request=None)
                case ["mail"]:
                    await work.effect("mail", mail, key=position, request=address["city"])
                case ["mail", "and", "catch"]:
                    await asyncio.gather(work.effect("mail", mail, request=address["city"]), return_exceptions=True)
                case ["mail", "twice"]:
                    await asyncio.gather(*(work.effect("mail", mail, key=n, request=address["city"]) for n in (1, 2)))
        return address["city"]


@pytest.mark.parametrize(
    ("steps", "requests"),
    [
        ("mail, upsert log", 2),
        ("get, rewrite, mail", 3),
        ("get, mail, rewrite", 4),
        ("get, mail", 4),
        ("get, mail, upsert log", 4),
        ("get, mail, mail, upsert log", 5),
        ("find, mail, upsert log", 5),
        ("get, mail, view status, upsert log", 6),
    ],
)
@virtual_time
async def test_the_requests_of_a_run_with_calls(steps, requests):
    mailing = Mailing(steps)
    assert isinstance(await mailing.run(), Processed)
    assert mailing.bench.store.requests.total() == requests


@pytest.mark.parametrize("read", ["get", "find"])
@pytest.mark.parametrize("call", ["mail", "mail and catch", "mail twice"])
@virtual_time
async def test_no_call_is_made_on_an_outdated_read(read, call):
    mailing = Mailing(f"{read}, other, {call}, upsert log", MOVED)
    assert await mailing.run() == Processed("Rome")
    assert set(mailing.mails) == {"Rome"}


@virtual_time
async def test_no_call_is_made_on_an_outdated_query_that_has_found_nothing():
    mailing = Mailing("find forwarding, other, mail, upsert log", Upsert("forwarding", {"city": "Rome"}))
    assert await mailing.run() == Processed("Rome")
    assert mailing.mails == ["Rome"]


@pytest.mark.parametrize(
    "steps",
    [
        "get, mail, upsert log",
        "find, mail, upsert log",
        "get, mail, mail, upsert log",
        "get, mail",
        "quote, get, mail, upsert log",
        "view status, quote, get, mail, upsert log",
    ],
)
@virtual_time
async def test_a_change_without_the_fence_during_the_call_counts_as_later(steps):
    mailing = Mailing(steps, MOVED)
    assert await mailing.run() == Processed("Oslo")
    assert mailing.mails == ["Oslo"] * steps.count("mail")


@pytest.mark.parametrize("steps", ["get, mail, upsert log", "find, mail, upsert log", "get, mail, upsert status"])
@virtual_time
async def test_an_unrelated_commit_with_the_fence_during_the_call_costs_only_another_check(steps):
    mailing = Mailing(steps, FENCED)
    assert await mailing.run() == Processed("Oslo")
    assert mailing.mails == ["Oslo"]


@pytest.mark.parametrize(
    ("steps", "changes"),
    [
        ("get, mail, upsert log", [MOVED, FENCED]),
        ("find, mail, upsert log", [MOVED, FENCED]),
        ("get, mail, view status, upsert log", [MOVED]),
        ("get, mail, upsert log", [MOVED, Upsert("log", {})]),
    ],
    ids=["a fenced change", "a fenced change of a match", "a read after the call", "the same document is written"],
)
@virtual_time
async def test_a_change_that_cannot_count_as_later_leaves_the_call_listed(steps, changes):
    mailing = Mailing(steps, *changes)
    assert (await mailing.run()).reason is Reason.UNACCOUNTED
    assert mailing.mails == ["Oslo"]


@virtual_time
async def test_a_call_whose_task_is_still_being_checked_when_the_handler_returns_is_made_and_committed():
    calls = []
    tasks = []

    async def handler(message, work):
        async def mail():
            await work.effect("mail", lambda key: asyncio.sleep(0, calls.append(key)), request=None)

        await work.get("address")
        tasks.append(asyncio.create_task(mail()))

    assert await slow_bench(handler=handler).consumer(effects=EFFECTS).consume(delivery()) == Processed(None)
    assert len(calls) == 1


@virtual_time
async def test_an_error_after_a_call_is_not_taken_for_a_torn_read():
    runs = []

    async def handler(message, work):
        await work.get("address")
        await work.get("status")
        await work.effect("quote", lambda _: bench.memory.commit("1", [MOVED]), request=None)
        runs.append(work)
        raise KeyError

    bench = slow_bench(handler=handler)
    with pytest.raises(KeyError):
        await bench.consumer(effects=EFFECTS).consume(delivery(), retry_budget=0)
    assert len(runs) == 1


def hall():
    """Return a harness in which a sale of the only seat can come from a queue, a session, a route or a timer."""
    app = IdempotentApp(database="hall")
    shows = app.container("shows", partition_key="/show", indexed=["/type/?"])
    paying = {"container": shows, "effects": [Effect(name="charge")]}

    async def sell(work):
        if (await work.get("show"))["is_cancelled"] or await work.find({"type": "ticket"}):
            raise Refused("No seat is free.")
        await work.effect("charge", lambda _: asyncio.sleep(1), request=500)
        work.create({"id": "paid", "type": "ticket"})

    @app.on_queue("orders", partition="show", **paying)
    async def by_queue(message: dict, work):
        await sell(work)

    @app.on_queue("ordered", partition="show", sessions=True, **paying)
    async def by_session(message: dict, work):
        await sell(work)

    @app.on_http("shows/{show}/orders", partition="show", **paying)
    async def by_route(message: dict, work):
        await sell(work)

    @app.on_timer("0 0 2 1 * *", name="season", for_each={"id": "show"}, **paying)
    async def by_timer(occurrence: Occurrence, work):
        await sell(work)

    @app.on_queue("staff", container=shows, partition="show")
    async def staff(message: dict, work):
        await asyncio.sleep(message["after"])
        show = await work.get("show")
        if message["does"] == "cancel":
            work.replace(show | {"is_cancelled": True})
        elif not await work.find({"type": "ticket"}):
            if message["does"] == "refund":
                raise Superseded("There is nothing to refund.")
            work.create({"id": "free", "type": "ticket"})

    return Harness(app, real_effects=True)


SALES = {
    "queue": lambda harness: harness.send("orders", {"show": "s"}),
    "session": lambda harness: harness.send("ordered", {"show": "s"}, session_id="buyer"),
    "route": lambda harness: harness.request("POST", "shows/s/orders", {}, idempotency_key="k"),
    "timer": lambda harness: harness.run_timer("season"),
}


async def tickets(harness):
    return [document["id"] for document in await harness.documents("shows", "s") if "type" in document]


@pytest.mark.parametrize("trigger", SALES)
async def test_a_paid_and_a_free_booking_do_not_both_get_the_seat(trigger):
    harness = hall()
    await harness.seed("shows", "s", {"id": "show", "is_cancelled": False})

    invitation = harness.send("staff", {"show": "s", "does": "invite", "after": 0.5})
    await asyncio.gather(SALES[trigger](harness), invitation)

    assert len(harness.calls("charge")) == 1
    assert await tickets(harness) == ["free"]


async def test_a_sale_does_not_commit_behind_a_handler_that_has_found_nothing_to_refund():
    """The sale counts as earlier than the cancellation, so whoever has seen that must also see the ticket."""
    harness = hall()
    await harness.seed("shows", "s", {"id": "show", "is_cancelled": False})

    sale, _, refund = await asyncio.gather(
        SALES["queue"](harness),
        harness.send("staff", {"show": "s", "does": "cancel", "after": 0.3}),
        harness.send("staff", {"show": "s", "does": "refund", "after": 0.6}),
    )

    assert isinstance(refund, Stale)
    assert sale.reason is Reason.UNACCOUNTED
    assert await tickets(harness) == []
