"""Parked messages are listed and sent in the order of publishing, whatever an operator has tried before."""

import json
import random
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from local.host.newtonsoft import rewritten
from shared.idempotency import Create, SendRefusal, Unsent, Upsert, WhenRefused
from shared.operations.stuck_work import outbox
from shared.relay.backlog import EPOCH
from shared.relay.outlet import Outlet
from shared.relay.sender import SendingRefused
from tests.console.test_console_sessions import page_with
from tests.support.console import console  # noqa: F401
from tests.support.hotel import booking
from tests.support.relaying import ScriptedSender
from tests.support.terminal import WHY

ROOM = "7"
NOT_FOUND = SendingRefused(SendRefusal.REFUSED, "The queue does not exist.")


class Outage:
    """The hotel's relay, with a broker that refuses every message until `end`."""

    def __init__(self, hotel, when_refused=WhenRefused.PARK):
        self.hotel = hotel
        self.published = []
        self.sender = ScriptedSender()
        self.sender.refuses['{"text":"Confirmed"}'] = NOT_FOUND

        relay = hotel.services.runtime.relays["rooms"]
        destination = replace(relay.outlets["mail"].destination, when_refused=when_refused)
        self._relay = replace(relay, outlets={"mail": Outlet(destination, self.sender)})

    async def publish(self):
        await self.hotel.deliver(booking(ROOM, confirm=True), f"booking-{len(self.published)}")
        [name] = {entry.message.message_id for entry in await self.unsent()} - set(self.published)
        self.published.append(name)

    async def unsent(self):
        """Return the unsent messages as the change feed delivers them, which rewrites their dates."""
        found = await self.hotel.rooms.unsent(EPOCH, datetime.now(UTC))
        return [Unsent.read(rewritten(dict(each.body)), partition=ROOM, etag=each.etag) for _, each in found]

    async def relay(self):
        await self._relay.relay(await self.unsent())

    async def park_all(self):
        """Let the relay try every message, and give up each that holds back the others."""
        while await self.unsent():
            await self.relay()
            for entry in await self.unsent():
                if entry.refused:
                    await self.hotel.cli.json("outbox", "give-up", entry.message.message_id, *WHY)

    async def parked(self):
        return [item.name for item in await outbox.parked(self.hotel.services)]

    def end(self):
        self.sender.refuses.clear()

    @property
    def arrived(self):
        return [message.message_id for message in self.sender.taken]


@pytest.fixture
async def outage(hotel):
    """Three messages are parked, and the first has been sent too early."""
    outage = Outage(hotel)
    for _ in range(3):
        await outage.publish()
    await outage.relay()
    await hotel.cli.json("outbox", "send", outage.published[0], *WHY)
    return outage


async def test_the_command_sends_a_message_that_was_parked_twice_in_its_turn(hotel, outage):
    await outage.relay()
    outage.end()

    await hotel.cli.json("outbox", "send", "--all", *WHY)
    await outage.relay()

    assert outage.arrived == outage.published


async def test_the_console_sends_a_message_that_was_parked_twice_in_its_turn(outage, console):  # noqa: F811
    await outage.relay()
    outage.end()

    preview = await console.submit(await console.get("/outbox"), "Send 3 parked messages")
    await console.confirm(preview)
    await page_with("Result:", console, preview)
    await outage.relay()

    assert outage.arrived == outage.published


async def test_a_message_that_is_given_up_while_it_is_queued_again_keeps_its_place(hotel, outage, monkeypatch):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta())

    await hotel.cli.json("outbox", "give-up", outage.published[0], *WHY)

    assert await outage.parked() == outage.published


@pytest.mark.parametrize("when_refused", list(WhenRefused))
@pytest.mark.parametrize("seed", range(3))
async def test_no_sequence_of_actions_changes_the_order(hotel, when_refused, seed):
    generator = random.Random(seed)  # noqa: S311
    outage = Outage(hotel, when_refused)

    async def send_some():
        parked = await outage.parked()
        if parked:
            names = generator.sample(parked, generator.randint(1, min(2, len(parked))))
            await hotel.cli.json("outbox", "send", *names, *WHY)

    async def send_all():
        await hotel.cli.json("outbox", "send", "--all", *WHY)

    for _ in range(3):
        await outage.publish()
    await outage.park_all()
    actions = [outage.publish, outage.relay, outage.park_all, send_some, send_some, send_all]
    for action in generator.choices(actions, k=10):
        await action()
        parked = await outage.parked()
        assert parked == sorted(parked, key=outage.published.index)

    await outage.park_all()
    outage.end()
    await hotel.cli.json("outbox", "send", *reversed(outage.published), *WHY)
    await outage.relay()

    assert outage.arrived == outage.published


async def test_rows_of_0_16_0_keep_their_order(hotel):
    """That release has queued the first row again, parked the second, and not yet tried the third."""
    rows = json.loads((Path(__file__).parent / "outbox_rows_of_0_16_0.json").read_text())
    await hotel.rooms.commit(ROOM, [Create(row["id"], row) for row in rows])
    outage = Outage(hotel)

    await outage.relay()
    outage.end()
    await hotel.cli.json("outbox", "send", "--all", *WHY)
    await outage.relay()

    assert outage.arrived == [row["id"].removeprefix("outbox-") for row in rows]


@pytest.mark.parametrize("damaged", ["yesterday", 5, None])
async def test_a_message_with_a_damaged_time_of_publishing_is_still_parked(hotel, damaged):
    outage = Outage(hotel)
    await outage.publish()
    stored = await hotel.rooms.read(ROOM, f"outbox-{outage.published[0]}")
    await hotel.rooms.commit(ROOM, [Upsert(stored.id, {**stored.body, "stagedAt": damaged})])

    await outage.relay()

    assert await outage.parked() == outage.published
