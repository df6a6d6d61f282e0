"""Runs the mistake that each rule for handlers in docs/consumers.md describes, and its remedy."""

import asyncio
from contextlib import nullcontext, suppress
from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from shared.app import Every, IdempotentApp
from shared.idempotency import Effect, LikelyMistake, NotPerformed, Occurrence, Refused, TransientFailure
from shared.testing import Harness, verify

pytestmark = pytest.mark.filterwarnings("ignore::shared.testing.LikelyMistakeWarning")

ORDER = {"customer": "ann"}
DAY = timedelta(days=1)
MIDNIGHT = datetime(2026, 1, 2, tzinfo=UTC)


class Shop:
    """An app whose provider lists the calls that reach it."""

    def __init__(self):
        self.app = IdempotentApp(database="shop")
        self.customers = self.app.container("customers", partition_key="/customer")
        self.charges = self.app.queue("charges")
        self.calls = []
        self._has_failed = False

    def on(self, queue, **options):
        options = {"partition": "customer", "publishes": [self.charges], "effects": [Effect(name="charge")]} | options
        return self.app.on_queue(queue, container=self.customers, **options)

    def daily(self, **options):
        return self.app.on_timer("0 0 0 * * *", name="fees", container=self.customers, **options)

    def harness(self):
        return Harness(self.app, real_effects=True)

    async def charge(self, idempotency_key):
        self.calls.append(idempotency_key)
        return "receipt"

    def fail_once(self, failure=TransientFailure):
        if not self._has_failed:
            self._has_failed = True
            raise failure("The connection was lost.")


@pytest.fixture
def shop():
    return Shop()


async def ids(harness, partition=None):
    return sorted(document["id"] for document in await harness.documents("customers", partition))


async def test_a_discarded_run_keeps_its_variables_and_direct_calls_but_not_its_documents_or_effects(shop):
    seen = []

    @shop.on("orders")
    async def order(message: dict, work):
        seen.append(message)
        total = await work.get("total") or {"id": "total", "orders": 0}
        work.upsert(total | {"orders": total["orders"] + 1})
        await shop.charge("direct")
        await work.effect("charge", shop.charge, request=message)
        shop.fail_once()

    harness = shop.harness()
    await harness.send("orders", ORDER)

    assert len(seen) == 2
    assert shop.calls.count("direct") == 2
    assert (await harness.get("customers", "ann", "total"))["orders"] == 1
    assert len(harness.calls("charge")) == 1


@pytest.mark.parametrize(("catches", "stored"), [(True, ["credit"]), (False, ["credit", "debit"])])
async def test_a_caught_failure_commits_unfinished_work(shop, catches, stored):
    @shop.on("orders")
    async def order(message: dict, work):
        with suppress(TransientFailure) if catches else nullcontext():
            work.upsert({"id": "credit"})
            shop.fail_once()
            work.upsert({"id": "debit"})

    harness = shop.harness()
    await harness.send("orders", ORDER)
    assert await ids(harness) == stored


@pytest.mark.parametrize(("publishes", "partition"), [(False, "ann"), (True, "bob")])
async def test_only_a_message_reaches_another_partition(shop, publishes, partition):
    @shop.on("charges")
    async def open_account(message: dict, work):
        work.upsert(await work.get("bob") or {"id": "bob"})

    @shop.on("orders")
    async def order(message: dict, work):
        if publishes:
            work.publish(shop.charges.message({"customer": "bob"}))
        else:
            await open_account(message, work)

    harness = shop.harness()
    await harness.send("orders", ORDER)
    assert await ids(harness, partition) == ["bob"]


async def test_a_change_needs_a_later_write(shop):
    @shop.on("orders")
    async def order(message: dict, work):
        card = {"id": "card", "tier": "basic"}
        work.upsert(card)
        card["tier"] = "gold"
        if message["writes_last"]:
            work.upsert(card)

    harness = shop.harness()
    with pytest.raises(LikelyMistake):
        await harness.send("orders", ORDER | {"writes_last": False})
    await harness.send("orders", ORDER | {"writes_last": True})
    assert (await harness.get("customers", "ann", "card"))["tier"] == "gold"


async def book_by_query(message: dict, work):
    if not await work.find({"is_booking": True}):
        work.create({"id": message["guest"], "is_booking": True})


async def book_by_id(message: dict, work):
    if not await work.get("seat-1"):
        work.create({"id": "seat-1", "guest": message["guest"]})


async def book_by_count(message: dict, work):
    seats = await work.get("seats") or {"id": "seats", "taken": 0}
    if seats["taken"] < 1:
        work.upsert(seats | {"taken": seats["taken"] + 1})
        work.create({"id": message["guest"]})


@pytest.mark.parametrize("book", [book_by_query, book_by_id, book_by_count])
async def test_a_read_through_work_enforces_a_limit(shop, book):
    shop.on("bookings", effects=[])(book)
    bookings = [("bookings", ORDER | {"guest": guest}) for guest in ("eve", "max")]

    result = await verify(shop.app, bookings, schedules=5)
    assert result.outcomes["Processed"] > 0


@pytest.mark.parametrize("sessions", [False, True])
async def test_only_a_session_keeps_an_old_total_from_reaching_the_provider_last(shop, sessions):
    @shop.on("orders")
    async def order(message: dict, work):
        for total in (1, 2):
            work.publish(shop.charges.message(ORDER | {"total": total}, session_id="ann"))

    @shop.on("charges", publishes=[], sessions=sessions, effects=[Effect(name="report", repeatable=True)])
    async def report_total(message: dict, work):
        await work.effect("report", shop.charge, request=message)

    def provider_has_the_newest_total(run):
        assert run.calls("report")[-1].request["total"] == 2, "The old total came last."

    with nullcontext() if sessions else pytest.raises(AssertionError, match="The old total came last"):
        await verify(shop.app, [("orders", ORDER)], invariant=provider_has_the_newest_total, schedules=5)


async def test_a_write_inside_an_effects_function_is_refused(shop):
    @shop.on("orders")
    async def order(message: dict, work):
        async def charge_and_record(idempotency_key):
            work.upsert({"id": "inside"})
            return await shop.charge(idempotency_key)

        await work.effect("charge", charge_and_record, request=message)
        work.upsert({"id": "outside"})
        shop.fail_once()

    harness = shop.harness()
    await harness.send("orders", ORDER)
    assert await ids(harness) == []
    assert [rejected.reason for rejected in harness.rejected()] == ["Unaccounted"]


@pytest.mark.parametrize(
    ("failure", "calls", "reasons"),
    [(None, 1, []), (Refused, 1, ["Refused"]), (NotPerformed, 2, []), (ConnectionError, 1, ["Uncertain"])],
)
async def test_an_effects_function_decides_what_a_call_counts_as(shop, failure, calls, reasons):
    async def charge(idempotency_key):
        await shop.charge(idempotency_key)
        if failure:
            shop.fail_once(failure)
        return {"status": 503}

    @shop.on("orders")
    async def order(message: dict, work):
        await work.effect("charge", charge, request=message)

    harness = shop.harness()
    with suppress(ConnectionError):
        await harness.send("orders", ORDER, message_id="m1")
    if failure is ConnectionError:
        await harness.redeliver("m1")

    assert len(shop.calls) == calls
    assert {rejected.reason for rejected in harness.rejected()} == set(reasons)


@pytest.mark.parametrize(("catches", "reasons"), [(False, ["Unaccounted"]), (True, [])])
async def test_a_decline_after_a_completed_call_must_be_caught(shop, catches, reasons):
    async def decline(idempotency_key):
        raise Refused("The address is unknown.")

    @shop.on("orders", effects=[Effect(name="charge"), Effect(name="mail")])
    async def order(message: dict, work):
        await work.effect("charge", shop.charge, request=message)
        with suppress(Refused) if catches else nullcontext():
            await work.effect("mail", decline, request=message)

    harness = shop.harness()
    await harness.send("orders", ORDER)
    assert [rejected.reason for rejected in harness.rejected()] == reasons


@pytest.mark.parametrize(("varies", "reasons"), [(True, ["Unaccounted"]), (False, [])])
async def test_a_request_must_be_equal_in_every_run(shop, varies, reasons):
    references = count()

    @shop.on("orders")
    async def order(message: dict, work):
        await work.effect("charge", shop.charge, request={"reference": next(references) if varies else 7})
        shop.fail_once()

    harness = shop.harness()
    await harness.send("orders", ORDER)
    assert [rejected.reason for rejected in harness.rejected()] == reasons


@pytest.mark.parametrize("publishes", [False, True])
async def test_a_call_that_depends_on_a_document_needs_a_message(shop, publishes):
    @shop.on("charges")
    async def charge(message: dict, work):
        await work.effect("charge", shop.charge, request=message)

    @shop.on("orders")
    async def order(message: dict, work):
        if await work.get("paid"):
            return
        work.create({"id": "paid"})
        if publishes:
            work.publish(shop.charges.message(message))
        else:
            await charge(message, work)

    with nullcontext() if publishes else pytest.raises(AssertionError):
        await verify(shop.app, [("orders", ORDER)] * 2, schedules=5)


async def test_a_timers_next_run_finishes_a_failed_run_without_a_new_call(shop):
    @shop.daily(effects=[Effect(name="charge")])
    async def charge_fees(occurrence: Occurrence, work):
        if not await work.get("january"):
            await work.effect("charge", shop.charge, key="ann", request=occurrence)
            shop.fail_once(RuntimeError)
            work.create({"id": "january"})

    harness = shop.harness()
    with pytest.raises(RuntimeError):
        await harness.run_timer("fees", MIDNIGHT)
    await harness.run_timer("fees", MIDNIGHT + DAY)

    assert len(set(shop.calls)) == 1


@pytest.mark.parametrize(
    ("options", "calls"),
    [
        ({}, 4),
        ({"identity": ("customer", "period")}, 3),
        ({"identity": ("customer", "period"), "retention": 40 * DAY}, 2),
    ],
)
async def test_a_fee_that_several_runs_publish_needs_an_identity_that_outlasts_its_period(shop, options, calls):
    @shop.daily(publishes=[shop.charges], catch_up=False)
    async def request_fees(occurrence: Occurrence, work):
        work.publish(shop.charges.message(ORDER | {"period": f"{occurrence.due:%Y-%m}"}))

    @shop.on("charges", publishes=[], **options)
    async def charge(message: dict, work):
        await work.effect("charge", shop.charge, request=message)

    harness = shop.harness()
    for days in (0, 1, 29, 31):
        await harness.run_timer("fees", MIDNIGHT + days * DAY)

    assert len(shop.calls) == calls
    assert harness.rejected() == []


@pytest.mark.parametrize(("messages", "published"), [(99, 99), (100, 0)])
async def test_one_run_publishes_fewer_than_100_messages(shop, messages, published):
    @shop.daily(publishes=[shop.charges])
    async def request_fees(occurrence: Occurrence, work):
        for number in range(messages):
            work.publish(shop.charges.message({"customer": f"c{number}"}))

    harness = shop.harness()
    await harness.run_timer("fees", MIDNIGHT)
    assert len(harness.published()) == published


async def test_steps_reach_each_of_many_customers_once_despite_a_failure(shop):
    customers = [f"c{number}" for number in range(101)]

    async def fees_due(now):
        for customer in customers:
            yield Occurrence("fees", Every(7 * DAY).latest(now), step=customer)

    @shop.daily(partition="step", due=fees_due, publishes=[shop.charges])
    async def request_fee(occurrence: Occurrence, work):
        work.publish(shop.charges.message({"customer": occurrence.step}))
        if occurrence.step == "c50":
            shop.fail_once(RuntimeError)

    harness = shop.harness()
    with pytest.raises(RuntimeError):
        await harness.run_timer("fees", MIDNIGHT)
    await harness.run_timer("fees", MIDNIGHT + DAY)

    assert [message.json()["customer"] for message in harness.published()] == customers


@pytest.mark.parametrize(("days_apart", "months"), [(31, [2]), (1, [1])], ids=["monthly", "daily"])
async def test_a_failed_step_is_retried_only_by_a_run_that_yields_its_period_again(shop, days_apart, months):
    async def fees_due(now):
        yield Occurrence("fees", MIDNIGHT.replace(month=now.month, day=1), step="ann")

    @shop.daily(partition="step", due=fees_due)
    async def charge_fee(occurrence: Occurrence, work):
        shop.fail_once(RuntimeError)
        shop.calls.append(occurrence.due.month)

    harness = shop.harness()
    with pytest.raises(RuntimeError):
        await harness.run_timer("fees", MIDNIGHT)
    await harness.run_timer("fees", MIDNIGHT + days_apart * DAY)

    assert shop.calls == months


async def test_a_containers_store_leaves_out_the_matches_beyond_its_limit(shop):
    with shop.harness() as harness:
        for customer in ("ann", "bob", "eve"):
            await harness.seed("customers", "roster", {"id": customer})

        assert len(await shop.customers.store.find("roster", {}, limit=2)) == 2


async def deliver_twice(shop, function):
    """Return what each delivery returned or raised."""
    harness = shop.harness()
    return [(await asyncio.gather(harness.call(function, "o1"), return_exceptions=True))[0] for _ in range(2)]


@pytest.mark.parametrize(("catches", "calls"), [(True, []), (False, ["o1"])])
async def test_once_skips_the_copy_of_a_function_that_caught_its_failure(shop, catches, calls):
    @shop.app.once("order", identity=str, fingerprint="content", in_doubt="repeat")
    async def order(id):
        with suppress(ConnectionError) if catches else nullcontext():
            shop.fail_once(ConnectionError)
            await shop.charge(id)

    await deliver_twice(shop, order)
    assert shop.calls == calls


@pytest.mark.parametrize(("has_helper", "calls"), [(False, 2), (True, 1)])
async def test_once_repeats_a_failed_functions_steps_except_those_in_helpers(shop, has_helper, calls):
    async def charge(id):
        return await shop.charge(id)

    if has_helper:
        charge = shop.app.once("charge", identity=str, fingerprint="content", in_doubt="stop_on_error")(charge)

    @shop.app.once("order", identity=str, fingerprint="content", in_doubt="repeat")
    async def order(id):
        receipt = await charge(id)
        shop.fail_once(ConnectionError)
        return receipt

    _, retry = await deliver_twice(shop, order)
    assert retry == "receipt"
    assert len(shop.calls) == calls


async def test_the_caller_of_a_helper_that_has_failed_does_not_continue(shop):
    sent = []

    @shop.app.once("charge", identity=str, fingerprint="content", in_doubt="stop_on_error")
    async def charge(id):
        await shop.charge(id)
        raise ConnectionError("The response was lost.")

    @shop.app.once("order", identity=str, fingerprint="content", in_doubt="repeat")
    async def order(id):
        receipt = await charge(id)
        sent.append(f"Paid {receipt}")

    await deliver_twice(shop, order)
    assert sent == []
    assert shop.calls == ["o1"]


@pytest.mark.parametrize("raises", [False, True])
async def test_a_helpers_decline_is_reported_only_if_it_is_raised(shop, raises):
    @shop.app.once("mail", identity=str, fingerprint="content", in_doubt="stop_on_error")
    async def mail(id):
        if raises:
            raise RuntimeError("The address is unknown.")
        return {"declined": True}

    harness = shop.harness()
    with pytest.raises(RuntimeError) if raises else nullcontext():
        await harness.call(mail, "o1")
    assert bool(harness.rejected()) == raises
