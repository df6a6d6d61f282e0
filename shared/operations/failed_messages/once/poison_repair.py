"""Resubmits or discards the messages of a poison queue.

A message is received, audited, sent if it is resubmitted, and deleted last. So an interruption loses nothing, but can
leave a message whose copy was sent. The function's key makes a second copy harmless. If the key depends
on the message's id, a second copy is a risk.

A received message is hidden from other operators, unless the command is killed or pauses for a minute. So a
resubmission checks that it still holds the message after it has written the audit record and before it sends, and
every command reads the audit trail after it has received a message that another has had. Either the first command
sends nothing, or the second knows that it may have.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import partial
from typing import Any

from azure.storage.queue.aio import QueueClient

from ....app import Service
from ...audit.earlier_try import EarlierTry
from ...audit.trail import DISCARDED, FAILED, RESUBMITTED, Audit, Subject, actions_since
from ...environment.services import Services
from ...environment.sources import connected
from ...environment.storage_queues import queue_client, stored_text
from ...errors import Gaps, InvalidRequest, even_if_cancelled, gather
from ...risks import RiskKind, Risks
from ...text import counted, first_names
from ..edits import Edit, diff
from ..model import Selection, snapshot
from ..open_calls import open_calls
from ..results import MAY_HAVE_BEEN_SENT, Disposition, Report, Result
from .poison_messages import HIDDEN, Poisoned, PoisonMessages
from .poison_receiver import PoisonReceiver

_NEVER_EXPIRES = -1
_CLOCK_SKEW = timedelta(days=1)
"""How far the clock of an operator's machine, by which the audit trail is ordered, may be behind."""
_TAKEN = "Another command has taken it, or it has expired. This command did not change it."
_TAKEN_AFTER_SENDING = (
    "It was sent, but the original has expired, or another command has taken it. The copy runs regardless."
)
_SENT_BEFORE = "An earlier resubmission may have sent a copy, which runs regardless."
_RUNS_TWICE = "Each copy gets another key, so the function may run twice. If that copy has arrived, discard this one."
_NOT_SENT = "It was not sent, because the connection failed. It returns to the list within a minute."
_STILL_LISTED = "It was sent, but may still be listed. If so, run this command again."
_MAY_BE_GONE = "It may or may not have been discarded. If it is still listed, discard it again."
_MAX_NAMED = 10

type _Change = Callable[[Poisoned, Result, Report], Awaitable[None]]
"""Changes one message, for which a result was planned. It reports the real result once, even if it then raises."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoisonRepair:
    """`gaps` receives what the operator must know even if the results are too many to print."""

    source: PoisonMessages
    audit: Audit | None
    """None makes this a dry run, which only peeks."""
    selection: Selection
    gaps: Gaps = field(default_factory=Gaps)
    discards: bool = False
    edit: Edit = field(default_factory=Edit)
    beyond_retention: bool = False
    risks: Risks = field(default_factory=Risks)
    waited: timedelta = timedelta()
    """How long the operator took to confirm. A message that has arrived in that time is left."""

    async def run(self, report: Report) -> bool:
        """Return False if others kept messages hidden. Raises `InvalidRequest` or `ServiceUnavailable`."""
        self._validate()
        missing = set(self.selection.names)

        def tell(result: Result) -> None:
            missing.discard(result.name)
            report(result)

        if self.audit:
            is_complete = await self._go_through(self.audit, tell, missing)
        else:
            is_complete = True
            for _, result in await self._plan(await self.source.peek(self.selection, self.gaps)):
                tell(result)

        earlier = EarlierTry(self.source.services, "discard" if self.discards else "resubmit", self.edit.parameters())
        finished = await earlier.finished(missing, are_gone=bool(self.audit) and is_complete)
        for name in sorted(missing):
            if name in finished:
                report(Result.finished_earlier(name, finished[name]))
            else:
                report(Result(name, Disposition.UNAVAILABLE, "Not found, or hidden by another command."))
        return is_complete

    def _validate(self) -> None:
        if self.source.queue.reader:
            raise InvalidRequest(self.source.queue.read_by_app)
        if replace(self.edit, body=None):
            raise InvalidRequest("A message of a Storage queue has only a body, so --body is the only possible edit.")
        if self.edit.body is not None:
            if len(self.selection.names) != 1:
                raise InvalidRequest("A new body applies to one message. Select it by its name.")
            stored_text(self.edit.body, uses_base64=self.source.uses_base64)

    async def _go_through(self, audit: Audit, report: Report, missing: Collection[str]) -> bool:
        queue, newer = self.source.queue, 0
        async with (
            connected(self.source.services, queue.source) as broker,
            await _client(broker, queue.entity) as poison,
            await _client(broker, queue.source.entity) as destination,
            aclosing(PoisonReceiver(broker, poison)) as receiver,
        ):
            resubmit = partial(self._resubmit, broker, destination, receiver)
            change = partial(_discard, receiver) if self.discards else resubmit
            await receiver.start()
            async for page in receiver.pages():
                received = [self.source.read(each, was_received=(each.dequeue_count or 0) > 1) for each in page]
                selected = [each for each in received if self.selection.matches(each.opened.failed, receiver.now)]
                # A message that fails again comes back, and would be sent without end.
                older = [each for each in selected if each.opened.failed.since < receiver.started_at - self.waited]
                newer += len(selected) - len(older)
                await even_if_cancelled(self._carry_out(audit, older, change, report))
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

    async def _plan(self, messages: Sequence[Poisoned]) -> list[tuple[Poisoned, Result]]:
        sent_before = await self._sent_before([each for each in messages if each.was_received])
        if sent_before:
            names = first_names(sent_before, _MAX_NAMED)
            self.gaps.note(f"{names}: {_SENT_BEFORE} `audit list NAME` shows who ran it.")
        planned = []
        for message in messages:
            result = await self._planned_result(message, may_have_been_sent=message.name in sent_before)
            if message.name in sent_before:
                result = replace(result, detail=f"{_SENT_BEFORE} {result.detail}")
            planned.append((message, result))
        return planned

    async def _planned_result(self, message: Poisoned, *, may_have_been_sent: bool) -> Result:
        if self.discards:
            calls = list((await open_calls(self.source.services, [message.opened])).values())
            detail = " ".join([*calls, "The audit trail keeps a copy."])
            return Result(message.name, Disposition.DISCARDED, detail, remarks=calls)
        prediction = await self.source.predict(message.opened, self.edit.body, beyond_retention=self.beyond_retention)
        if may_have_been_sent and message.opened.key is None:
            prediction = prediction.with_risk(RiskKind.REPEATED_CALL, _RUNS_TWICE)
        prediction = prediction.unless_refused(self.risks)

        original = message.opened.delivery
        changes = diff(original, self.edit.apply_content(original)) if self.edit else ()
        return Result.of(message.name, prediction, changes)

    async def _sent_before(self, messages: Sequence[Poisoned]) -> list[str]:
        if not messages:
            return []
        since = min(each.opened.failed.since for each in messages) - _CLOCK_SKEW
        actions = await actions_since(self.source.services, RESUBMITTED, since, self.audit)
        names = {each.subject for each in actions if each.outcome != FAILED}
        return [each.name for each in messages if each.name in names]

    async def _carry_out(self, audit: Audit, messages: Sequence[Poisoned], change: _Change, report: Report) -> None:
        chosen = []
        for message, result in await self._plan(messages):
            if result.outcome.removes:
                chosen.append((message, result))
            else:
                report(result)
        subjects = [self._subject(message, result) for message, result in chosen]
        parameters = self.edit.parameters() | ({"beyond_retention": True} if self.beyond_retention else {})
        async with audit.recording(DISCARDED if self.discards else RESUBMITTED, subjects, parameters) as outcomes:

            def record(result: Result) -> None:
                if result.outcome.removes:
                    outcomes.succeeded.add(result.name)
                elif result.outcome is not Disposition.UNKNOWN:
                    outcomes.failed.add(result.name)
                report(result)

            await gather(change(message, planned, record) for message, planned in chosen)

    async def _resubmit(
        self,
        broker: Services,
        destination: QueueClient,
        receiver: PoisonReceiver,
        message: Poisoned,
        planned: Result,
        report: Report,
    ) -> None:
        body = self.edit.body
        text = message.text if body is None else stored_text(body, uses_base64=self.source.uses_base64)

        # Before each request, `result` says what is true if that request fails.
        result = Result(message.name, Disposition.UNAVAILABLE, _NOT_SENT)
        try:
            if not await receiver.renew(message.id):
                result = Result(message.name, Disposition.UNAVAILABLE, _TAKEN)
                return

            result = Result.unknown(message.name, MAY_HAVE_BEEN_SENT)
            async with broker.calling(Service.STORAGE, destination.queue_name):
                await destination.send_message(text, time_to_live=_NEVER_EXPIRES)

            result = planned.with_remark(_STILL_LISTED)
            if await receiver.delete(message.id):
                result = planned
            else:
                self.gaps.note(f"{message.name}: {_TAKEN_AFTER_SENDING}")
                result = replace(planned, detail=_TAKEN_AFTER_SENDING)
        finally:
            report(result)

    def _subject(self, message: Poisoned, result: Result) -> Subject:
        failed = message.opened.failed
        original: dict[str, Any] | None = None
        if self.discards or self.edit or result.risks:
            original = snapshot(message.opened) | {"encoded_text": message.text}
            if self.edit:
                original["diff"] = result.diff
        return Subject(failed.name, failed.message_id, failed.aliases, original, failure=failed.failure)


async def _discard(receiver: PoisonReceiver, message: Poisoned, planned: Result, report: Report) -> None:
    result = Result.unknown(message.name, _MAY_BE_GONE)
    try:
        is_deleted = await receiver.delete(message.id)
        result = planned if is_deleted else Result(message.name, Disposition.UNAVAILABLE, _TAKEN)
    finally:
        report(result)


async def _client(broker: Services, queue: str) -> QueueClient:
    async with broker.calling(Service.STORAGE, queue):
        return queue_client(broker, queue)
