"""A billing timer that runs in virtual time, on the services that the commands and the console read."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress
from datetime import timedelta

from shared.app import IdempotentApp
from shared.idempotency import Create, Done, Effect, NotPerformed, Occurrence, Refused, UnitOfWork
from shared.operations.stuck_work import timers
from shared.timers.record import Record
from tests.support.terminal import choices, with_reason

from ..endings.stage import staged
from ..endings.triggers import timer_request

MEMBERS = ["ann", "bob", "cy"]


class Gym:
    """A timer that charges each member daily. `faults` says what goes wrong for a member."""

    def __init__(self, members, key="/member", **options):
        self.members = members
        self.faults = {}
        self.charges = Counter()
        self.keys = set()
        self.stage = None
        self.meanwhile = None
        """An async function that runs once, while a step is about to charge."""
        self.app = IdempotentApp(database="gym")
        container = self.app.container("members", partition_key=key)

        async def look_up(key):
            return Done(None) if key in self.keys else None

        options = {"for_each": {"id": "member"}, "effects": [Effect(name="charge", look_up=look_up)], **options}

        @self.app.on_timer("0 0 2 * * *", name="billing", container=container, **options)
        async def bill(occurrence: Occurrence, work: UnitOfWork):
            await self._bill(occurrence, work)

    async def _bill(self, occurrence, work):
        fault = self.faults.get(occurrence.step)

        if action := self.meanwhile:
            self.meanwhile = None
            await self.stage.worker.request(action)

        async def charge(key):
            if fault in ("declined", "bug after the decline"):
                raise Refused("The card was declined.")
            if fault == "bank down":
                raise NotPerformed("The bank is down.")
            self.keys.add(key)
            self.charges[occurrence.step, occurrence.due] += 1

        if fault == "bug":
            raise KeyError("price")
        if fault == "refused":
            raise Refused("The member has no plan.")
        if fault == "bug after the decline":
            with suppress(Refused):
                await work.effect("charge", charge, request={})
            raise KeyError("reminder")
        await work.effect("charge", charge, request={})
        if fault == "bug after the charge":
            raise KeyError("address")
        if fault == "refused after the charge":
            raise Refused("The member has no address.")
        if fault == "crash":
            self.stage.worker.is_dead = True
            await asyncio.Future()
        work.create({"id": f"invoice-{occurrence.due:%F}"})

    @property
    def cli(self):
        return self.stage.hotel.cli

    @property
    def services(self):
        return self.stage.hotel.services

    def days_charged(self):
        assert set(self.charges.values()) <= {1}, "A member was charged twice."
        return Counter(member for member, _ in self.charges)

    async def pass_time(self, seconds):
        """Let time pass while the app is stopped."""
        await self.stage.worker.complete(asyncio.sleep(seconds))

    async def next_day(self):
        """Let the host fire the timer at its next scheduled time, and return that time."""
        now = self.stage.clock.now()
        due = now.replace(hour=2, minute=0, second=0, microsecond=0)
        due += timedelta(days=due <= now)
        await self.pass_time((due - now).total_seconds() + 1)
        await self.stage.invoke("bill", timer_request(due))
        return due

    async def days(self, count):
        """Fire the timer on this many days, and return their times as commands print them."""
        return [timers.time_text(await self.next_day()) for _ in range(count)]

    def times_charged(self, member):
        return sorted(timers.time_text(due) for charged, due in self.charges if charged == member)

    async def listed(self):
        problems = (await timers.read(self.services, "billing")).problems()
        return [(step.partition, timers.time_text(step.due)) for step in problems]

    async def groups(self):
        await self.stage.log.export()
        ran = await self.cli("status", "--json")
        assert ran.code == bool(ran.json["groups"]), ran
        return ran.json["groups"]

    async def follow(self, group, action, **placeholders):
        """Run the group's first suggested command with this action, and let the app act on it."""
        offered = [choice["arguments"] for choice in choices(group["next_step"])]
        arguments = next(arguments for arguments in offered if action in arguments[:2])
        ran = await self.cli(*(placeholders.get(word, word) for word in with_reason(arguments)))
        assert ran.code == 0, ran
        await self.stage.wait(0)

    async def move_to_another_account(self):
        """Do what a restore does to the record."""
        record = await Record.read(self.services.runtime.stores["members"], "billing")
        record.head.account = "original.documents.azure.com"
        await record.save()


@asynccontextmanager
async def opened_gym(azurite, folder, members=MEMBERS, options=(), **faults):
    gym = Gym(members, **dict(options))
    gym.faults = faults
    async with staged(gym.app, azurite, folder) as gym.stage:
        for member in members:
            await gym.services.runtime.stores["members"].commit(member, [Create("member", {})])
        await gym.stage.wait(0)
        yield gym
