"""Runs a scenario on a new worker, and on workers that began with each of its handlers."""

import asyncio

from tests.support.logged_warnings import logged_warnings

from ..generated.oracle import Violation
from . import oracle
from .app import declare
from .host import Host
from .scenario import Message

_EARLIER_ENTITY = ("earlier", "o1")


class World:
    def __init__(self, scenario, _schedule):
        self.scenario = scenario
        self.log = []
        self.reached = {scenario.trigger}

    async def run(self):
        self._now = asyncio.get_running_loop().time  # A handler's thread has no running loop.
        with logged_warnings():
            on_new_worker = await self._run_after(None)
            for handler in self.scenario.handlers:
                if (result := await self._run_after(handler)) != on_new_worker:
                    raise Violation(f"A worker's history changed the result from {on_new_worker} to {result}.")

    async def _run_after(self, first_handler):
        """Send the batches to a worker that has run only this handler, and return what became of each message."""
        scenario = self.scenario
        self.log.append((self._now(), "A worker begins with", first_handler and first_handler.type))
        faults = dict(scenario.faults)
        host = Host(declare(scenario, lambda name: self._next_fault(faults, name)), scenario)
        if first_handler:
            await host.send([Message(first_handler, 0, _EARLIER_ENTITY, 1)])

        for batch in scenario.batches:
            await self._send(host, batch)

        applied = {}
        for entity in dict.fromkeys(message.entity for message in scenario.messages):
            document = await host.documents.read(*entity)
            applied[entity] = document.body["names"] if document else []

        endings = oracle.check_endings(scenario, applied, host.set_aside, host.rejections)
        self.reached |= {*endings.values()}
        return endings

    async def _send(self, host, batch):
        seconds = oracle.seconds_for(self.scenario, batch)
        most_crashes = host.crashes + oracle.crashes_for(self.scenario, batch)

        sending = asyncio.create_task(host.send(batch))
        await asyncio.wait([sending], timeout=seconds)
        if host.crashes > most_crashes:
            sending.cancel()
            raise Violation(f"The worker crashed {host.crashes} times, although {most_crashes} are enough.")
        if not sending.done():
            sending.cancel()
            raise Violation(f"{batch} stalled for more than {seconds} s.")
        sending.result()

    def _next_fault(self, faults, name):
        fault = faults.pop(name) if faults.get(name) == "once" else faults.get(name)
        if self.log[-1][1:] != (name, fault):
            self.log.append((self._now(), name, fault))
        if fault:
            self.reached.add(f"{fault} on {self.scenario.trigger}")
        return fault
