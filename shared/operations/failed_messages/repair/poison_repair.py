"""Takes a resubmission or a discard through a poison queue, whose messages cannot be fetched by name.

A received message is hidden from other operators, unless the command is killed or pauses for a minute. So a
resubmission checks that it still holds the message after it has written the audit record and before it sends, and
every command reads the audit trail after it has received a message that another has had. Either the first command
sends nothing, or the second knows that it may have.
"""

from collections.abc import Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial

from azure.storage.queue import QueueMessage

from ....app import Service
from ...audit.earlier_try import EarlierTry
from ...audit.trail import FAILED, RESUBMITTED, Audit, actions_since
from ...environment.sources import connected
from ...environment.storage_queues import queue_client
from ...errors import Gaps, InvalidRequest, even_if_cancelled
from ...text import counted, first_names
from ..model import Selection
from ..once.poison_messages import HIDDEN, Poisoned, PoisonMessages
from ..once.poison_receiver import PoisonReceiver
from ..sources.lock_errors import lock_lost
from .batches import Process
from .results import Disposition, Report, Result

_CLOCK_SKEW = timedelta(days=1)
"""How far the clock of an operator's machine, by which the audit trail is ordered, may be behind."""
_SENT_BEFORE = "An earlier resubmission may have sent a copy, which runs regardless."
_MAX_NAMED = 10


@dataclass(frozen=True, slots=True)
class PoisonRepair:
    source: PoisonMessages
    selection: Selection
    process: Process
    audit: Audit | None
    """None makes this a dry run, which only peeks."""
    gaps: Gaps
    """Receives what the operator must know even if the results are too many to print."""
    waited: timedelta
    """How long the operator took to confirm. A message that has arrived in that time is left."""

    async def run(self, earlier: EarlierTry, report: Report) -> bool:
        """Return False if others kept messages hidden. Raises `InvalidRequest` or `ServiceUnavailable`."""
        if self.source.queue.reader:
            raise InvalidRequest(self.source.queue.read_by_app)
        missing = set(self.selection.names)

        def tell(result: Result) -> None:
            missing.discard(result.name)
            report(result)

        if self.audit:
            is_complete = await self._go_through(tell, missing)
        else:
            is_complete = True
            await self._process(await self.source.peek(self.selection, self.gaps), tell)

        finished = await earlier.finished(missing, are_gone=bool(self.audit) and is_complete)
        for name in sorted(missing):
            if name in finished:
                report(Result.finished_earlier(name, finished[name]))
            else:
                report(Result(name, Disposition.UNAVAILABLE, "Not found, or hidden by another command."))
        return is_complete

    async def _go_through(self, report: Report, missing: Collection[str]) -> bool:
        queue = self.source.queue
        newer = 0
        async with connected(self.source.services, queue.source) as broker:
            async with broker.calling(Service.STORAGE, queue.entity):
                client = queue_client(broker, queue.entity)

            async with client, aclosing(PoisonReceiver(broker, client)) as receiver:
                await receiver.start()
                async for page in receiver.pages():
                    received = [self._held(receiver, message) for message in page]
                    selected = [each for each in received if self.selection.matches(each.failed, receiver.now)]

                    # A message that fails again comes back, and would be sent without end.
                    older = [each for each in selected if each.failed.since < receiver.started_at - self.waited]
                    newer += len(selected) - len(older)
                    await even_if_cancelled(self._process(older, report))
                    if self.selection.names and not missing:
                        return True
                unseen = await receiver.unseen()

        if newer:
            self.gaps.note(
                f"{queue.entity} keeps {counted(newer, 'message')} that arrived after this command had started. "
                "A resubmitted message returns there if it fails again."
            )
        if unseen:
            self.gaps.note(f"{queue.entity} has {counted(unseen, 'hidden message')}. {HIDDEN}")
        return not unseen

    def _held(self, receiver: PoisonReceiver, received: QueueMessage) -> Poisoned:
        message = self.source.read(received, was_received=(received.dequeue_count or 0) > 1)

        async def remove(state: str, *, is_edited: bool = False) -> None:  # noqa: ARG001 - the message is deleted
            if not await receiver.delete(received.id):
                raise lock_lost(message.failed.name, state)

        return replace(message, remove=remove, renew=partial(receiver.renew, received.id))

    async def _process(self, messages: Sequence[Poisoned], report: Report) -> None:
        sent_before = await self._sent_before([each for each in messages if each.was_received])
        if sent_before:
            names = first_names(sent_before, _MAX_NAMED)
            self.gaps.note(f"{names}: {_SENT_BEFORE} `audit list NAME` shows who ran it.")

        def tell(result: Result) -> None:
            report(replace(result, detail=f"{_SENT_BEFORE} {result.detail}") if result.name in sent_before else result)

        batch = [replace(message, may_have_been_sent=message.failed.name in sent_before) for message in messages]
        if batch:
            await self.process(batch, tell)

    async def _sent_before(self, messages: Sequence[Poisoned]) -> list[str]:
        if not messages:
            return []
        since = min(each.failed.since for each in messages) - _CLOCK_SKEW
        actions = await actions_since(self.source.services, RESUBMITTED, since, self.audit)
        names = {each.subject for each in actions if each.outcome != FAILED}
        return [each.failed.name for each in messages if each.failed.name in names]
