"""An operator who runs `status`, and then does what it prints. Only the choice between alternatives is their own."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

from shared.idempotency import TransientFailure
from shared.idempotency.ordering.backlog import line_id
from shared.operations.database.cosmos_queries import Stored
from shared.operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from shared.operations.failed_messages.dead_letters import DeadLetters
from shared.operations.failed_messages.edits import Edit
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.resubmission import Discard, Resubmission
from shared.operations.status.report import status
from shared.operations.stuck_work.session_repair import Repair
from shared.transports.service_bus import QueueConsumer
from tests.support.effect_bench import LoopClock

from .broker import CONSUMER, QUEUE
from .database import Connection
from .oracle import require

_LONGEST_REPAIR = 300


class Killed(BaseException):
    """The command's process is gone. Each further request of that command raises this too."""


class Operator:
    """Also stands in for the `Services` and the `Audit` of its commands."""

    def __init__(self, world):
        self._world = world
        self._store = Connection(world)
        self.consumers = {CONSUMER: QueueConsumer(QUEUE, world.app.consumer(self._store))}
        self.topology = SimpleNamespace(queues={}, topics={})
        self.runtime = SimpleNamespace(
            declarations=SimpleNamespace(once={}), stores={"steps": self._store}, container_of=lambda _: "steps"
        )

    async def take_next_step(self):
        """Return False if `status` lists nothing."""
        groups = await status(self, Gaps())
        if groups:
            try:
                await self._follow(self._world.random.choice(groups).next_step)
            except (InvalidRequest, ServiceUnavailable) as error:  # A colleague was quicker.
                self._world.note("error:", error)
        return bool(groups)

    async def discard(self, name):
        source, results = DeadLetters(self), []
        messages = await source.find(Selection(names=frozenset({name})))
        await Discard(services=self, source=source, audit=self).run(messages, results.append)
        return results

    async def resubmit(self, selection, edit=Edit()):  # noqa: B008
        source = DeadLetters(self)
        messages = await source.find(selection)
        await Resubmission(services=self, source=source, audit=self, edit=edit).run(messages, self._world.note)

    async def _follow(self, step):
        self._world.note("follows", " ".join(step.arguments), step.advice)
        if "declare identity=" in step.advice and not self._world.scenario.ids.startswith("in the body"):
            step = step.otherwise
        match step.arguments:
            case ("sessions", "repair", *names, "--why", _):
                await self._fix_and_repair(step, names)
            case ("explain", "--", session):
                await self._without_letter(step, session)
            case ("dead-letters", "show" | "resubmit", name, *_) if not name.startswith("--"):
                await self._edit_or_clear(step, name)
            case ("dead-letters", "resubmit", "--consumer", _, "--reason", reason, *_):
                await self._discard_given_up()
                await self.resubmit(Selection(reason=reason))
            case _:
                require(False, f"unexpected advice: {step}")

    async def _fix_and_repair(self, step, names):
        if "Remove the cause of the refusal" in step.advice:
            self._world.remove_first_refusals(name.partition(":")[2] for name in names)
        if "pause it" in step.advice:
            self._world.pause_producers()
        await self._repair(names)

    async def _repair(self, names, without=None):
        gaps, results = Gaps(), []
        try:
            async with asyncio.timeout(_LONGEST_REPAIR * len(names)):
                await Repair(services=self, audit=self, gaps=gaps, without=without).run(names, results.append)
        except TimeoutError:
            require(False, "the repair never ends")
        self._world.note("repaired", *results, *gaps.notes)
        self._world.told += gaps.notes
        for result in results:
            self._world.reached.add("stopped" if result.problem else "opened")
            if result.next_step:
                self._check_cause(result)

    def _check_cause(self, result):
        """A repair may stop for lack of progress only if something in the incident explains that."""
        scenario = self._world.scenario
        is_calm = scenario.operators == 1 and scenario.old_release != "during the repair" and not scenario.crashes
        if "pause it" in result.next_step.advice:
            require(scenario.rate or scenario.stopped_for or not is_calm, f"stalled without a cause: {result}")
            self._world.pause_producers()
        if "was not found" in result.next_step.advice and is_calm and not scenario.stopped_for and scenario.rate <= 1:
            require(scenario.discard != "none" or scenario.lost_slot, f"a dead letter was overlooked: {result}")

    async def _without_letter(self, step, session):
        """The history shows whether the message was discarded, or is on its way."""
        label = step.otherwise.arguments[4]
        if self._world.give_up(session, label, is_copy="as a copy" in step.advice):
            await self._repair([step.otherwise.arguments[2]], without=label)
        else:
            await asyncio.sleep(5)

    async def _edit_or_clear(self, step, name):
        sent = self._world.step_in(name)
        if sent is None:
            return
        is_edit = step.arguments[1] == "show" or {"--body", "--new-id"} & set(step.arguments)
        if sent.is_given_up or (sent.is_applied and is_edit):
            await self.discard(name)
        elif not is_edit:
            await self._discard_given_up()
            await self.resubmit(Selection(names=frozenset(step.arguments[2:-2])))
        elif "FILE" in step.arguments:
            await self.resubmit(Selection(names=frozenset({name})), Edit(body=sent.body))
        else:
            await self.resubmit(Selection(names=frozenset({name})), Edit(new_id=f"new-{sent.session}-{sent.number}"))

    async def _discard_given_up(self):
        for number in list(self._world.broker.dead):
            sent = self._world.step_in(f"{CONSUMER}:{number}")
            if sent and sent.is_given_up:
                await self.discard(f"{CONSUMER}:{number}")

    def queries(self, container):
        return self

    async def blocked_sessions(self, id):
        now = LoopClock().now().timestamp()
        documents = {session: await self._store.read(session, line_id(CONSUMER)) for session in self._world.steps}
        blocked = {session: each.body for session, each in documents.items() if each and each.body["awaited"]}
        return [Stored("steps", session, {**body, "_ts": now}) for session, body in blocked.items()]

    @asynccontextmanager
    async def calling(self, *_, **__):
        try:
            yield
        except TransientFailure as failure:
            raise ServiceUnavailable(str(failure)) from failure

    @asynccontextmanager
    async def recording(self, *_):
        await self._world.travel(0.01)
        yield set()
        await self._world.travel(0.01)
