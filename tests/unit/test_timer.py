"""Timers as messages: which time a run is for, and what becomes of runs that are for none."""

import json
from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

import azure.functions as func
import pytest
from azure.functions.meta import Datum
from azure.functions.timer import TimerRequestConverter

from shared.idempotency import (
    Contended,
    Delivery,
    IdempotentConsumer,
    InboxMarker,
    NoStableKey,
    Occurrence,
    Refused,
    RetentionWindow,
    TransientFailure,
    UnitOfWork,
)
from shared.stores.memory import MemoryStore
from shared.transports import timer
from shared.transports.timer import CatchUpConsumer, Every, NoOccurrence, OccurrenceRejected, TimerConsumer
from tests.clock import ManualClock
from tests.faulty_store import FaultyStore

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)


def run(following: datetime | str | None, *, past_due: bool = False) -> func.TimerRequest:
    """A run as Microsoft's converter reads it; `following`: the stored status' `Next`, None without a monitor."""
    never = "0001-01-01T00:00:00+00:00"
    text = following.isoformat() if isinstance(following, datetime) else following
    status = {"Last": never, "Next": text, "LastUpdated": never} if text else None
    info = {"Schedule": {"AdjustForDST": True}, "ScheduleStatus": status, "IsPastDue": past_due}
    request: func.TimerRequest = TimerRequestConverter.decode(Datum(json.dumps(info), "json"), trigger_metadata=None)
    return request


class Runs:
    """A consumer that leaves a document for each time that it has done, on a clock that stands at noon."""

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
        return IdempotentConsumer(**parts | changes)

    async def handle(self, occurrence: Occurrence, work: UnitOfWork) -> None:
        if self.failures:
            raise self.failures.pop(0)
        work.create({"id": uuid4().hex, "type": "report", "due": occurrence.due.isoformat()})

    async def done(self) -> list[datetime]:
        """What was due and is done: as often as it was."""
        return sorted([datetime.fromisoformat(each.body["due"]) async for each in self.store.having("type", "report")])


@pytest.fixture
def runs() -> Runs:
    return Runs()


def test_an_occurrence_is_the_same_in_every_zone_and_fraction() -> None:
    """It is what was due, however a host writes it."""
    elsewhere = datetime.fromisoformat("2026-01-31T14:00:00.25+02:00")
    assert Occurrence("hourly", elsewhere) == Occurrence("hourly", NOON) != Occurrence("daily", NOON)
    for occurrence in (Occurrence("hourly", NOON), Occurrence("hourly", NOON, "a/b")):
        assert Occurrence.of(occurrence.delivery()) == occurrence


@pytest.mark.parametrize("parts", [("", NOON), ("hourly", NOON.replace(tzinfo=None))])
def test_what_does_not_say_when_or_of_what_is_no_occurrence(parts: tuple[str, datetime]) -> None:
    """A program's mistake, found where it is made."""
    with pytest.raises(ValueError, match=r"A schedule needs a name|needs a time zone"):
        Occurrence(*parts)


@pytest.mark.parametrize("id", [None, "", "1001/placed", "2026-01-31T12:00:00"])
def test_another_message_is_no_occurrence(id: str | None) -> None:
    """It is refused, and not taken for one."""
    with pytest.raises(NoStableKey):
        Occurrence.of(Delivery(source="hourly", message_id=id, body=b""))


async def test_a_time_that_is_due_is_done_once(runs: Runs) -> None:
    """Whoever runs it again, late and past due, or on another instance: it has the same `Next`."""
    hourly = TimerConsumer("hourly", runs.consumer())
    await timer.consume(hourly, run(NOON))
    runs.clock.advance(600)
    await timer.consume(hourly, run("2026-01-31T13:00:00+01:00", past_due=True))
    assert await runs.done() == [NOON]
    runs.clock.advance(3000)
    await timer.consume(hourly, run(NOON + HOUR))
    assert await runs.done() == [NOON, NOON + HOUR]


async def test_a_host_that_fires_a_little_early_is_believed(runs: Runs) -> None:
    """It corrects itself, and would fire again for a time that was refused by then."""
    await timer.consume(TimerConsumer("hourly", runs.consumer()), run(NOON + timedelta(seconds=1)))
    assert await runs.done() == [NOON + timedelta(seconds=1)]


@pytest.mark.parametrize("following", [NOON + HOUR, None])
async def test_a_run_for_no_time_is_refused_or_is_the_last_time(runs: Runs, following: datetime | None) -> None:
    """By hand, or with the start of the host, `Next` lies ahead: it must not be taken for done when its time comes."""
    with pytest.raises(NoOccurrence):
        await timer.consume(TimerConsumer("hourly", runs.consumer()), run(following))
    assert await runs.done() == []
    derived = TimerConsumer("hourly", runs.consumer(), every=Every(HOUR, timedelta(minutes=15)))
    for _ in range(2):
        await timer.consume(derived, run(following))
    assert await runs.done() == [NOON - timedelta(minutes=45)]


async def test_what_was_refused_is_raised(runs: Runs) -> None:
    """Nothing else would tell of it: a timer has no dead-letter queue."""
    runs.failures = [Refused("closed on Saturdays")]
    with pytest.raises(OccurrenceRejected, match="Refused: closed on Saturdays"):
        await timer.consume(TimerConsumer("hourly", runs.consumer()), run(NOON))


async def test_catching_up_goes_on_with_what_failed(runs: Runs) -> None:
    """One thing after the other, each with its own commit: what is done stays done, and nothing passes a failure."""
    missed = [NOON - 3 * HOUR, NOON - 2 * HOUR, NOON - HOUR]

    async def due(now: datetime) -> AsyncGenerator[Occurrence]:
        last = max(await runs.done(), default=missed[0] - HOUR)
        for each in missed:
            if last < each < now:
                yield Occurrence("hourly", each)

    store = FaultyStore(runs.store)
    behind = CatchUpConsumer(runs.consumer(store=store), due)
    store.on_commit = [_as_ever, *[TransientFailure("503")] * 99]
    with pytest.raises(TransientFailure):
        await timer.catch_up(behind)
    assert await runs.done() == missed[:1]
    store.on_commit = []
    assert await timer.catch_up(behind) == 2
    assert await runs.done() == missed


async def _as_ever() -> None:
    """A call that goes through."""


async def test_a_run_is_bounded(runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    """The oldest are done; the next run goes on."""
    monkeypatch.setattr(timer, "_MOST", 2)

    async def due(now: datetime) -> AsyncGenerator[Occurrence]:
        for hours in range(9, 0, -1):
            yield Occurrence("hourly", now - hours * HOUR)

    assert await timer.catch_up(CatchUpConsumer(runs.consumer(), due)) == 2
    assert await runs.done() == [NOON - 9 * HOUR, NOON - 8 * HOUR]


async def test_a_run_that_fires_early_without_a_monitor_does_its_own_occurrence(runs: Runs) -> None:
    for seconds in (0.02, 3599.87, 7200.02):
        runs.clock.moment = NOON + timedelta(seconds=seconds)
        await timer.consume(TimerConsumer("hourly", runs.consumer(), Every(HOUR)), run(None))
    assert await runs.done() == [NOON, NOON + HOUR, NOON + 2 * HOUR]


async def test_an_occurrence_that_another_worker_has_claimed_is_not_done(runs: Runs) -> None:
    runs.failures = [Contended("claimed")] * 1000
    with pytest.raises(TransientFailure, match="claimed"):
        await timer.consume(TimerConsumer("hourly", runs.consumer()), run(NOON))
