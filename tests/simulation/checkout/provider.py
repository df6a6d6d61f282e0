"""A payment provider that keeps a record of every call, and fails at random."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta

_LATEST_ARRIVAL_SECONDS = 14
"""A call that has timed out still arrives within the effect's deadline."""


@dataclass(frozen=True)
class Entry:
    key: str
    card: str
    receipt: dict | None


class Provider:
    def __init__(self, world, *, honours_keys):
        self.record = []
        self.cards_with_money = {"good"}
        self.has_refused_a_reused_key = False
        self._world = world
        self._honours_keys = honours_keys
        self._underway = []

    @property
    def charges(self):
        self._receive_late_calls()
        return [entry for entry in self.record if entry.receipt]

    async def charge(self, request, key):
        world = self._world
        library = world.release.library
        card = request["card"]
        world.survive()

        if world.happens("a refused connection", 0.12):
            raise library.NotPerformed("No connection.")
        if self._honours_keys and any(entry.key == key and entry.card != card for entry in self.record):
            self.has_refused_a_reused_key = True
            raise library.TransientFailure("That key belongs to another request.")
        if world.happens("a timeout", 0.08):
            if world.happens("a late arrival", 0.6):
                delay = timedelta(seconds=world.random.uniform(0, _LATEST_ARRIVAL_SECONDS))
                self._underway.append((world.harness.now + delay, key, card))
            await asyncio.sleep(3600)

        entry = self._enter(key, card)
        await asyncio.sleep(world.random.uniform(0, 2))
        if world.happens("a lost response from the provider", 0.1):
            raise library.TransientFailure("No response.")
        if entry.receipt is None:
            raise library.Refused(f"Card {card} was declined.", status=402)
        return entry.receipt

    async def look_up(self, key):
        self._world.survive()
        done = self._world.release.library.Done
        return next((done(entry.receipt) for entry in self.charges if entry.key == key), None)

    def _enter(self, key, card):
        known = [entry for entry in self.record if entry.key == key]
        if known and self._honours_keys:
            return known[0]

        receipt = {"id": f"ch-{len(self.record)}"} if card in self.cards_with_money else None
        self.record.append(Entry(key, card, receipt))
        return self.record[-1]

    def _receive_late_calls(self):
        for call in [call for call in self._underway if call[0] <= self._world.harness.now]:
            self._underway.remove(call)
            self._enter(*call[1:])
