"""Moves a timer's schedule and zone at random, and compares the committed periods with those of a plain calendar."""

from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest

from shared.testing.verifier.choices import seeded
from shared.timers import batches
from tests.support.effect_bench import virtual_time
from tests.support.gym import Gym, at

DAY, SECOND = timedelta(days=1), timedelta(seconds=1)
LENGTHS = {"day": DAY, "week": 7 * DAY, "month": 30 * DAY}
MEMBERS = ("ann", "bob", "cat")
ZONES = (
    "UTC",
    "Europe/Berlin",
    "Asia/Tokyo",
    "Asia/Kolkata",
    "Pacific/Auckland",
    "America/Los_Angeles",
    "America/Santiago",
)
STARTS = (at(2, 22), at(3, 24), at(9, 1), at(10, 20), at(12, 20), at(12, 20, year=2027), at(2, 22, year=2028))
"""Each is shortly before a change of the clocks, the end of a year, or the end of a February."""


def period_of(unit, day):
    """Name a period by its first day."""
    return {"day": day, "week": day - day.weekday() * DAY, "month": day.replace(day=1)}[unit]


def periods(unit, first, last):
    return sorted({period_of(unit, first + days * DAY) for days in range((last - first).days + 1)})


@dataclass(frozen=True)
class Plan:
    unit: str
    day: int
    """The day of the month or of the week, from 1."""
    hour: int
    zone: str

    @property
    def schedule(self):
        dates = {"day": "* * *", "week": f"* * {self.day % 7}", "month": f"{self.day} * *"}
        return f"0 30 {self.hour} {dates[self.unit]}"

    def date_at(self, moment):
        return moment.astimezone(ZoneInfo(self.zone)).date()

    def time_in(self, period):
        """Return None if the month is too short."""
        day = period + (self.day - 1) * DAY
        if period_of(self.unit, day) != period:
            return None
        return datetime.combine(day, time(self.hour, 30), ZoneInfo(self.zone)).astimezone(UTC)

    def times_around(self, moment):
        reach = 3 * LENGTHS[self.unit]
        times = map(self.time_in, periods(self.unit, self.date_at(moment - reach), self.date_at(moment + reach)))
        return list(filter(None, times))


class Deployment(NamedTuple):
    plan: Plan
    at: datetime
    skipped_until: dict[str, datetime]


class Story:
    def __init__(self, unit, seed):
        self.unit = unit
        self.random = seeded(f"{unit} {seed}")
        self.gym = Gym()
        self.gym.before_charge = self._handle

        self.deployments = []
        self.first_period = None
        self.passed = set()
        """The times that have run or were skipped."""
        self.skipped_until = dict.fromkeys(MEMBERS, at(1, 1))
        self.skipped = {member: set() for member in MEMBERS}
        self.local_times = {}
        self.early = []
        self.failing = None
        self.crashing = None

    @property
    def now(self):
        return self.gym.clock.now()

    @property
    def plan(self):
        return self.deployments[-1].plan

    async def play(self):
        await self.gym.join(*MEMBERS)
        await self.gym.wait_until(self.random.choice(STARTS))
        self._deploy()
        await self.gym.resume()
        await self.fire_on_time()
        self.first_period = period_of(self.unit, self.plan.date_at(self.now))

        events = [self.move, self.stand_still, self.fire_on_time, self.resume, self.crash, self.fail, self.skip]
        for event in self.random.choices(events, weights=[6, 4, 2, 2, 3, 1, 2], k=24):
            await event()

        self.failing = self.crashing = None
        await self.gym.wait_until(max(self.now, *self.skipped_until.values()) + 3 * LENGTHS[self.unit])
        for _ in MEMBERS:
            await self.gym.fire(now=self.now + timedelta(hours=1))

    async def move(self):
        self._deploy()
        missed = max(due for due in self.plan.times_around(self.now) if due <= self.now)
        is_past_due = self.random.random() < 0.3 and missed > self.deployments[0].at + 2 * LENGTHS[self.unit]
        await self.gym.fire(missed if is_past_due else None, past_due=is_past_due, now=self.now + SECOND)

    async def stand_still(self):
        longest = self.random.choice([0.1, 0.5, 1, 3]) * LENGTHS[self.unit]
        await self.gym.wait_until(self.now + self.random.random() * longest)

    async def fire_on_time(self):
        await self.gym.fire(min(due for due in self.plan.times_around(self.now) if due > self.now))

    async def resume(self):
        await self.gym.resume()

    async def crash(self):
        """End the next run in the middle of a time's partitions."""
        self.crashing = self.random.choice(MEMBERS)

    async def fail(self):
        self.failing = None if self.failing else self.random.choice(MEMBERS)

    async def skip(self):
        """Give up the next time for one member or for all, or else all that precedes it."""
        progress = await self.gym.progress()
        head = progress.record.head
        if progress.steps() or head.cursor.after is not None:
            return

        due = head.cursor.next
        period = period_of(self.unit, due.astimezone(ZoneInfo(head.cursor.zone_of(due))).date())
        self.passed.add(due)
        members = self.random.choice([MEMBERS, ["bob"], []])
        for member in members:
            self.skipped[member].add(period)

        until = due if members else due - SECOND
        for member in members or MEMBERS:
            self.skipped_until[member] = max(until, self.skipped_until[member])

        if members == ["bob"]:
            head.skipped = {"bob": max(until, head.skipped.get("bob", until))}
        else:
            head.cursor.skip(until)
        await progress.save()

    def owed(self, member):
        """A period is owed if it has a time under some plan that applied during it, from the timer's first time on."""
        owed = set()
        ends = [*(deployment.at for deployment in self.deployments[1:]), self.now]

        for (plan, deployed, skipped_until), end in zip(self.deployments, ends, strict=True):
            for period in periods(self.unit, plan.date_at(deployed), plan.date_at(end)):
                due = plan.time_in(period)
                # A skip is a range, so it also covers a short month that gets a time in a later move.
                if due and due < self.now and not (self.unit == "month" and due <= skipped_until[member]):
                    owed.add(period)
        return {period for period in owed if period >= self.first_period}

    def is_scheduled(self, local):
        """A time is that of a plan in its zone, or follows another at once because the plan's would precede that."""
        period = period_of(self.unit, local.date())
        times = [plan.time_in(period) for plan, *_ in self.deployments if plan.zone == str(local.tzinfo)]
        due = local.astimezone(UTC)
        return due in times or (due - SECOND in self.passed and any(time and time < due for time in times))

    def _deploy(self):
        days = {"day": [1], "week": [1, 2, 4, 7], "month": [1, 2, 15, 28, 29, 30, 31, 31]}[self.unit]
        keeps_zone = self.deployments and self.random.random() < 0.4
        zone = self.plan.zone if keeps_zone else self.random.choice(ZONES)
        plan = Plan(self.unit, self.random.choice(days), self.random.choice([0, 1, 2, 12, 23]), zone)

        self.deployments.append(Deployment(plan, self.now, dict(self.skipped_until)))
        self.gym.settings["TZ"] = zone
        self.gym.deploy(plan.schedule, effects=[], max_concurrency=1, retention=timedelta(days=3_000))

    async def _handle(self, occurrence):
        self.local_times[occurrence.step, occurrence.due] = occurrence.local
        self.passed.add(occurrence.due)
        if occurrence.due > self.now + 5 * SECOND:
            self.early.append(occurrence)

        if occurrence.step == self.crashing:
            self.crashing = None
            await self.gym.crash()
        if occurrence.step == self.failing:
            raise KeyError("price")


@pytest.mark.parametrize("seed", range(15))
@pytest.mark.parametrize("unit", LENGTHS)
@virtual_time
async def test_no_move_loses_or_doubles_a_period(unit, seed, monkeypatch):
    monkeypatch.setattr(batches, "_BATCH", 1)
    story = Story(unit, seed)

    await story.play()

    assert story.early == []
    for member in MEMBERS:
        times = [story.local_times[member, due] for due in await story.gym.billed(member)]
        billed = [period_of(unit, local.date()) for local in times]

        assert billed == sorted(set(billed))
        assert story.owed(member) - story.skipped[member] - set(billed) == set()
        assert story.skipped[member] & set(billed) == set()
        assert [local for local in times if not story.is_scheduled(local)] == []
