"""Tests how a timer finds a run's scheduled time, and what ends a step of `due=`."""

import asyncio
import json
from collections.abc import AsyncGenerator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

import azure.functions as func
import pytest
from azure.functions.meta import Datum
from azure.functions.timer import TimerRequestConverter

from shared.app import IdempotentApp
from shared.idempotency import (
    Contended,
    Delivery,
    Effect,
    Holding,
    IdempotentConsumer,
    InboxMarker,
    NoStableKey,
    NotPerformed,
    Occurrence,
    Refused,
    Replace,
    RetentionWindow,
    TransientFailure,
    UnitOfWork,
    close_claim,
    lift_refusal,
    open_claims,
)
from shared.idempotency.database.serialization import to_json
from shared.stores.memory import MemoryStore
from shared.timers.due import CatchUpConsumer, catch_up
from shared.timers.firing import Firing
from shared.timers.timetable import Timetable
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.effect_bench import START, virtual_time
from tests.support.faulty_store import FaultyStore
from tests.support.memory_queries import documents_with
from tests.support.virtual_host import VirtualHost

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)


def run(following: datetime | str | None, *, past_due: bool = False) -> func.TimerRequest:
    """Build a timer request with the Functions SDK.

    `following` becomes `ScheduleStatus.Next`. None omits the status, as for a timer with `use_monitor=False`.
    """
    never = "0001-01-01T00:00:00+00:00"
    text = following.isoformat() if isinstance(following, datetime) else following
    status = {"Last": never, "Next": text, "LastUpdated": never} if text else None
    info = {"Schedule": {"AdjustForDST": True}, "ScheduleStatus": status, "IsPastDue": past_due}
    request: func.TimerRequest = TimerRequestConverter.decode(Datum(json.dumps(info), "json"), trigger_metadata=None)
    return request


class Runs:
    """Builds timer consumers that write one document for each scheduled time they process. The clock starts at noon."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.store = MemoryStore("schedule", clock=self.clock)
        self.failures: list[Exception] = []

    def consumer(self, **changes: Any) -> IdempotentConsumer[Occurrence]:
        parts: dict[str, Any] = {
            "name": "report",
            "parse": Occurrence.of,
            "partition": lambda delivery: delivery.source,
            "handler": self.handle,
            "store": self.store,
            "placement": InboxMarker(RetentionWindow(86_400)),
            "clock": self.clock,
        }
        return build_consumer(**parts | changes)

    async def handle(self, occurrence: Occurrence, work: UnitOfWork) -> None:
        if self.failures:
            raise self.failures.pop(0)
        work.create({"id": uuid4().hex, "type": "report", "due": occurrence.due.isoformat()})

    async def done(self) -> list[datetime]:
        """Return the scheduled times that were processed, including any repeats."""
        return sorted(
            [datetime.fromisoformat(each.body["due"]) for each in documents_with(self.store, "type", "report")]
        )


@pytest.fixture
def runs() -> Runs:
    return Runs()


def test_occurrences_are_equal_across_time_zones_and_fractions_of_a_second() -> None:
    elsewhere = datetime.fromisoformat("2026-01-31T14:00:00.25+02:00")
    assert Occurrence("hourly", elsewhere) == Occurrence("hourly", NOON) != Occurrence("daily", NOON)
    for occurrence in (Occurrence("hourly", NOON), Occurrence("hourly", NOON, "a/b")):
        assert Occurrence.of(occurrence.delivery()) == occurrence


@pytest.mark.parametrize("parts", [("", NOON), ("hourly", NOON.replace(tzinfo=None))])
def test_an_occurrence_needs_a_schedule_name_and_a_time_zone(parts: tuple[str, datetime]) -> None:
    with pytest.raises(ValueError, match=r"A schedule needs a name|needs a time zone"):
        Occurrence(*parts)


@pytest.mark.parametrize("id", [None, "", "1001/placed", "2026-01-31T12:00:00"])
def test_a_message_id_that_is_not_an_occurrence_is_rejected(id: str | None) -> None:
    with pytest.raises(NoStableKey):
        Occurrence.of(Delivery(source="hourly", message_id=id, body=b""))


@pytest.mark.parametrize(
    ("seconds", "request_", "due", "is_named"),
    [
        (0, run(NOON), NOON, True),
        (-1, run(NOON), NOON, True),
        (600, run("2026-01-31T13:00:00+01:00"), NOON, True),
        (9_000, run(NOON, past_due=True), NOON, True),
        (9_000, run(NOON), NOON + 2 * HOUR, False),
        (600, run(NOON + HOUR), NOON, False),
        (0.02, run(None), NOON, False),
        (-0.13, run(None), NOON, False),
    ],
    ids=["on time", "early", "an offset", "past due", "disabled", "manual", "no monitor", "early without a monitor"],
)
def test_the_time_of_a_firing(seconds: float, request_: func.TimerRequest, due: datetime, is_named: bool) -> None:
    firing = Firing.of(request_, Timetable("0 0 * * * *"), NOON + timedelta(seconds=seconds))
    assert (firing.due, firing.is_named) == (due, is_named)


def test_the_host_names_no_time_of_an_interval() -> None:
    firing = Firing.of(run(NOON + HOUR / 4), Timetable("01:00:00"), NOON + HOUR / 4)
    assert (firing.due, firing.is_named) == (NOON, False)


async def test_catch_up_stops_at_a_failure_and_resumes_there(runs: Runs) -> None:
    missed = [NOON - 3 * HOUR, NOON - 2 * HOUR, NOON - HOUR]

    async def due(now: datetime) -> AsyncGenerator[Occurrence]:
        last = max(await runs.done(), default=missed[0] - HOUR)
        for each in missed:
            if last < each < now:
                yield Occurrence("hourly", each)

    store = FaultyStore(runs.store)
    behind = CatchUpConsumer(runs.consumer(store=store), due)
    store.on_commit = [_no_fault, *[TransientFailure("503")] * 99]
    with pytest.raises(TransientFailure):
        await catch_up(behind)
    assert await runs.done() == missed[:1]
    store.on_commit = []
    assert await catch_up(behind) == 2
    assert await runs.done() == missed


async def _no_fault() -> None:
    """Do nothing. In a list of faults to inject, this entry lets one store call succeed."""


async def test_an_occurrence_claimed_by_another_worker_raises(runs: Runs) -> None:
    async def due(now: datetime) -> AsyncGenerator[Occurrence]:
        yield Occurrence("hourly", now)

    runs.failures = [Contended("claimed")] * 1000
    with pytest.raises(TransientFailure, match="claimed"):
        await catch_up(CatchUpConsumer(runs.consumer(), due))


class Billing:
    """A timer with `due=` that charges three tenants. The second one's step fails in its call, or after it."""

    def __init__(self, *, before_call=None, in_call=None, after_call=None):
        self.charged = []
        self.app = IdempotentApp(database="shop")
        fees = self.app.container("fees", partition_key="/order")

        async def due(now):
            for tenant in ("acme", "globex", "initech"):
                yield Occurrence("fees", START, step=tenant)

        options = {"effects": [Effect(name="charge")], "holding": Holding(longest=timedelta(minutes=3))}

        @self.app.on_timer("0 0 * * * *", name="fees", container=fees, partition="step", due=due, **options)
        async def bill(occurrence: Occurrence, work):
            def fail_with(error):
                if error and occurrence.step == "globex":
                    raise error

            async def charge(key):
                fail_with(in_call)
                self.charged.append(occurrence.step)

            fail_with(before_call)
            await work.effect("charge", charge, request=occurrence.step)
            fail_with(after_call)

        self.host = VirtualHost(self.app)
        self.consumer = self.host.runtime.consumers["fees"].consumer

    async def claim(self):
        [claim] = [each async for each in open_claims(self.consumer)]
        return claim


@virtual_time
async def test_a_timer_continues_after_a_step_that_an_operator_has_closed():
    billing = Billing(after_call=Refused("The account is closed."))
    assert not await billing.host.catch_up()

    await close_claim(billing.consumer, "globex", (await billing.claim()).document.id)
    billing.host.rejections.clear()

    assert [await billing.host.catch_up(), await billing.host.catch_up()] == [True, True]
    assert billing.charged == ["acme", "globex", "initech"]
    assert billing.host.rejections == []


@pytest.mark.parametrize("is_closed", [True, False], ids=["closed", "only the text"])
@virtual_time
async def test_a_step_that_version_0_13_0_closed_is_recognised_by_its_fields(is_closed):
    billing = Billing(after_call=Refused("The account is closed."))
    await billing.host.catch_up()
    document = (await billing.claim()).document
    description = "An operator handled the external calls of this message and closed it. Discard this copy."
    claim = {
        "until": "2026-01-31T12:00:30+00:00",
        "released": True,
        "refusal": {"reason": "Refused", "description": description},
        **({"closed": True} if is_closed else {}),
    }
    body = {"id": document.id, "marker": document.body["marker"] | {"claim": claim}}
    await billing.host.store.commit("globex", [Replace(document.id, body, document.etag)])

    assert await billing.host.catch_up() == is_closed
    assert billing.charged == ["acme", "globex"] + ["initech"] * is_closed


@pytest.mark.parametrize(
    "failure",
    [
        {"before_call": Refused("The account is closed.")},
        {"after_call": Refused("The account is closed.")},
        {"in_call": Refused("The card was declined.")},
        {"in_call": TimeoutError()},
        {"in_call": NotPerformed("The provider is down.")},
        {"after_call": KeyError("price")},
    ],
    ids=["refused", "refused after a call", "declined", "in doubt", "outage", "bug"],
)
@virtual_time
async def test_no_other_ending_lets_a_timer_skip_a_step(failure):
    billing = Billing(**failure)

    assert not await billing.host.catch_up()
    assert "initech" not in billing.charged


@virtual_time
async def test_a_lifted_step_runs_again_and_is_not_skipped():
    billing = Billing(after_call=Refused("The account is closed."))
    await billing.host.catch_up()

    await lift_refusal(billing.consumer, "globex", (await billing.claim()).document.id)

    assert not await billing.host.catch_up()
    assert billing.charged == ["acme", "globex"]


@virtual_time
async def test_a_step_that_fails_for_longer_than_holding_allows_is_not_rejected():
    billing = Billing(before_call=TransientFailure("The price list is down."))
    await billing.host.catch_up()
    await asyncio.sleep(60)

    with pytest.raises(TransientFailure, match="price list"):
        await catch_up(billing.host.runtime.consumers["fees"])
    assert billing.host.rejections == []


def test_the_zone_changes_only_the_local_time():
    plain = Occurrence("billing", datetime(2026, 3, 31, 23, tzinfo=UTC), "ann")
    delivery = plain.delivery(zone="Europe/Athens")

    zoned = Occurrence.of(delivery)

    assert (plain.local.month, zoned.local.month) == (3, 4)
    assert (zoned, to_json(zoned)) == (plain, to_json(plain))
    assert replace(delivery, system_properties={}) == plain.delivery()
