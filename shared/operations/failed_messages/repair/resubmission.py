"""Resubmits failed messages, so that nothing is lost and nothing is processed twice.

A resubmission first predicts what the consumer would do with the message, and skips it if that has a risk. It then
writes the audit record, sends a copy, and only then removes the failed message. It is safe to repeat an interrupted
command, or for two operators to run it at once: either the broker drops the second copy, or the consumer finds the
deduplication marker of the first.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import batched, groupby

from ....app import Declared, Service
from ....idempotency import Reason
from ....idempotency.ordering.missing import naming, replacing
from ...audit.earlier_try import EarlierTry
from ...audit.trail import FOUND_DONE, RESUBMITTED, Audit, Outcomes, Subject
from ...commands import Filters, Options, Part, Placeholder
from ...environment.consumer_names import consumer_meant
from ...environment.services import Services
from ...environment.sources import Source, connected
from ...errors import Gaps, InvalidRequest, choices, first_line, gather
from ...risks import Risk, RiskKind, Risks
from ..copies.age import doubt_about_failed
from ..copies.changed_copies import with_risk_from_arrival
from ..copies.dropped_copies import VersionsNote, check_successor, risk_from_rules
from ..copies.edits import Edit, diff
from ..copies.other_readers import (
    Readers,
    may_belong_to_others,
    note_other_readers,
    risk_for_readers,
    unprotected_readers,
)
from ..copies.prediction import Advice, Prediction, predict
from ..copies.redelivery import Copy, Redelivery, redelivery_to, redelivery_to_queue, runs_in_process
from ..copies.repeated_calls import earlier_commit, markers_left_behind, risk_of_repeating
from ..copies.session_order import SessionOrder
from ..identification import as_broker_message, deliveries_of, entry_of, key_of, partitions_of, search_terms, terms_of
from ..model import FailedMessage, FailedMessages, OpenMessage, snapshot
from ..once import parked as once_parked
from ..once.planner import Planner
from ..sources import once_queues
from ..sources.encoded_messages import BODY
from .batches import Process, in_batches, remove_each
from .results import MAY_BE_LISTED, MAY_HAVE_BEEN_SENT, Disposition, Report, Result

_NOT_HELD = "It was not sent, because the connection failed, it has expired, or another command has taken it."


type _Send = Callable[[Sequence[Copy]], Awaitable[Mapping[str, str]]]
"""Delivers copies, and returns the reason for each one that is known to have failed, by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Resubmission:
    services: Services
    source: FailedMessages
    audit: Audit | None
    """Records the changes in the audit trail. None makes this a dry run."""
    edit: Edit = field(default_factory=Edit)
    beyond_retention: bool = False
    """If True, resubmit even a message so old that its deduplication marker may have expired.

    Such a message could be processed twice.
    """
    to: str | None = None
    """The name of the consumer to resubmit a message to, if its original consumer no longer exists."""
    is_by_name: bool = True
    """Whether the operator has named each message, instead of selecting them with a filter."""
    gaps: Gaps = field(default_factory=Gaps)
    """Receives what applies to all copies, such as that they reach other readers too."""
    risks: Risks = field(default_factory=Risks)
    _common_risks: dict[str, Sequence[Risk]] = field(default_factory=dict, init=False)
    """The risks that every copy for a consumer has, by the consumer's name."""
    _readers: dict[str, Readers] = field(default_factory=dict, init=False)

    @property
    def earlier_try(self) -> EarlierTry:
        return EarlierTry(self.services, "resubmit", self.edit.parameters())

    async def run(self, messages: Sequence[FailedMessage], report: Report) -> None:
        """Resubmit each consumer's messages in order. Raises `InvalidRequest` or `ServiceUnavailable`."""
        consumers = self.services.consumers
        successor = self.to and consumer_meant(self.services, self.to, consumers)
        if successor != self.to:
            await replace(self, to=successor).run(messages, report)
            return
        queues = once_queues.by_name(self.services) if self.source.command == "dead-letters" else {}
        selected = {message.consumer for message in messages}
        self._validate(len(messages), selected, queues)

        # Each planner refuses an edit that its queue cannot carry, before any message is changed.
        planners = {name: self.planner(queues[name]) for name in selected & queues.keys()}
        for name in (selected - queues.keys()) & self.services.once_functions.keys():
            planners[name] = self.planner(once_parked.source_of(self.services, name), is_parked=True)

        if self.to and messages:
            self._common_risks[self.to] = await check_successor(self.services, consumers[self.to], self.gaps)
        for name in sorted({self.to or name for name in selected} & consumers.keys()):
            if runs_in_process(consumers[name]):
                self.services.require_settings(name)
                self._common_risks[name] = await self.services.handler_risks()

        for consumer, group in groupby(messages, key=lambda message: message.consumer):
            if consumer in planners:
                async with self.processing(planners[consumer]) as process:
                    await in_batches(self.source, list(group), process, report, lock=self.audit is not None)
                continue
            declared = consumers.get(self.to or consumer)
            if declared is None:
                why = f"This app has no consumer {consumer}. Discard the message, or name the consumer's successor."
                if may_belong_to_others(self.services, self.source, consumer):
                    why = f"Another app may read {consumer}. If none does, discard the message, or name a successor."
                naming = Options(filters=Filters(consumer), to=Placeholder.CONSUMER)
                skipped = Prediction(Advice.SKIP, why, remedy=naming)
                for message in group:
                    report(Result.of(message.name, skipped))
                continue
            versions = VersionsNote(declared)
            async with aclosing(redelivery_to(self.services, declared)) as redelivery:
                resubmit = partial(self._resubmit, declared, redelivery, SessionOrder(declared), versions)
                try:
                    await in_batches(self.source, list(group), resubmit, report, lock=self.audit is not None)
                finally:
                    versions.report(self.gaps)

    def _validate(self, count: int, selected: set[str], once_entities: Collection[str]) -> None:
        consumers = self.services.consumers
        if self.edit.is_for_one_message and count != 1:
            raise InvalidRequest(f"A new body or id applies to one message, but {count} are selected.")
        once = {*self.services.once_functions, *once_entities}
        if self.to and self.to not in consumers:
            problem = "A `once` function cannot be a successor" if self.to in once else f"Unknown consumer {self.to!r}"
            raise InvalidRequest(f"{problem}. {choices(consumers)}")
        if self.to and selected & {*consumers, *once}:
            raise InvalidRequest("A successor applies only to messages whose consumer no longer exists.")
        if self.to and len(selected) > 1 and not self.is_by_name:
            removed = ", ".join(sorted(selected))
            problem = f"Nothing was changed, because the messages are of several consumers: {removed}."
            raise InvalidRequest(problem, ("--consumer", "CONSUMER"), advice=f"Name the one that {self.to} replaces.")

    async def _resubmit(
        self,
        declared: Declared,
        redelivery: Redelivery,
        order: SessionOrder,
        versions: VersionsNote,
        batch: Sequence[OpenMessage],
        report: Report,
    ) -> None:
        copies = [self.copy(declared, each) for each in batch]
        deliveries = [deliveries_of(declared, copy.delivery) for copy in copies]
        async with self.services.calling(Service.COSMOS, timeout=None):
            predicted = await predict(declared.consumer, deliveries, beyond_retention=self.beyond_retention)
        checked = [await self.checked(redelivery, *pair) for pair in zip(copies, predicted, strict=True)]

        def judge(index: int, prediction: Prediction) -> Prediction:
            return self.judged(declared, copies[index], prediction)

        async with self.services.calling(Service.COSMOS, timeout=None):
            checked = await self._with_repeats(declared, copies, checked)
            ordered = await order.plan(deliveries, checked, judge)

        planned = [(copies[index], prediction) for index, prediction in ordered]
        for copy, prediction in planned:
            versions.consider(copy, prediction)
        await self._carry_out(declared, redelivery.deliver, planned, report)

    def judged(self, declared: Declared, copy: Copy, prediction: Prediction) -> Prediction:
        """Add the risks that no database is needed to foresee. Skip the message unless all its risks are accepted."""
        if prediction.advice is not Advice.SEND:
            return prediction

        name = declared.consumer.name
        if name not in self._readers:
            self._readers[name] = unprotected_readers(self.services, declared)
        subject = as_broker_message(copy.delivery).subject
        doubt = doubt_about_failed(declared.consumer, copy.original.failed, ignores_mismatch=bool(self.edit))
        return (
            with_risk_from_arrival(declared, copy, prediction)
            .with_doubt(doubt, is_accepted=self.beyond_retention)
            .with_risk(RiskKind.DROPPED_COPY, risk_from_rules(self.services.topology, declared, copy))
            .with_risk(RiskKind.OTHER_READERS, risk_for_readers(self._readers[name], subject))
            .with_risks(self._common_risks.get(name, ()))
            .unless_refused(self.risks)
        )

    async def _with_repeats(
        self, declared: Declared, copies: Sequence[Copy], predictions: Sequence[Prediction]
    ) -> list[Prediction]:
        """Say of each copy whether its message made calls, or was processed, under the key that it had before."""
        if not (self.edit or self.to):
            return list(predictions)

        left_behind = await markers_left_behind(declared, [(copy.original, copy.delivery) for copy in copies])
        found = []
        for copy, prediction, markers in zip(copies, predictions, left_behind, strict=True):
            commit = earlier_commit(markers)
            if commit and await self._was_applied(declared, copy.original):
                told = prediction.with_risk(RiskKind.DUPLICATE, commit)
            else:
                told = prediction.with_remark(commit)
            found.append(told.with_risk(RiskKind.REPEATED_CALL, risk_of_repeating(markers)))
        return found

    async def _was_applied(self, declared: Declared, message: OpenMessage) -> bool:
        """Whether the commit under the message's old key was its own, and not that of another with the same id."""
        if message.failed.consumer != declared.consumer.name:
            return message.failed.reason != Reason.FINGERPRINT_MISMATCH
        [unedited] = await predict(declared.consumer, [deliveries_of(declared, message.delivery)])
        return unedited.advice is Advice.DONE

    def planner(self, source: Source, *, is_parked: bool = False) -> Planner:
        return Planner(self.services, source, self.edit, self.beyond_retention, is_parked)

    @asynccontextmanager
    async def processing(self, planner: Planner) -> AsyncIterator[Process]:
        """Yield a function that resubmits opened messages to the queue of a `once` function."""
        source = planner.source
        async with (
            connected(self.services, source) as broker,
            aclosing(redelivery_to_queue(broker, source, once_queues.uses_base64(self.services, source))) as redelivery,
        ):

            async def process(batch: Sequence[OpenMessage], report: Report) -> None:
                # If a parked message's copy gets another key, it must not be sent again because a neighbour has failed.
                for some in batched(batch, 1 if planner.is_parked else len(batch)):
                    planned = []
                    for message in some:
                        copy, prediction = await planner.plan(message)
                        prediction = await self.checked(redelivery, copy, prediction)
                        planned.append((copy, prediction.unless_refused(self.risks)))
                    await self._carry_out(None, redelivery.deliver, planned, report)

            yield process

    def copy(self, declared: Declared, message: OpenMessage) -> Copy:
        delivery = self.edit.apply(declared, message.delivery)
        consumer = declared.consumer
        if not consumer.sessions:
            return Copy(message, delivery)
        # A blocked session must recognise the copy. An edit can change its id, and a message without an id gets one.
        first, *_ = deliveries_of(declared, message.delivery) or [message.delivery]
        if first.message_id:
            added = replacing(entry_of(consumer, first)) if self.edit else {}
        else:
            key = key_of(consumer, first)
            added = naming(key.digest if key else "", first)
        return Copy(message, replace(delivery, properties={**delivery.properties, **added}))

    async def checked(self, redelivery: Redelivery, copy: Copy, prediction: Prediction) -> Prediction:
        """Change the prediction to SKIP if the copy cannot be sent as it is."""
        if lost := [section for section in copy.original.lost if section != BODY or self.edit.body is None]:
            why = f"Its {' and '.join(lost)} cannot be decoded. Discard the message"
            if lost == [BODY]:
                return Prediction(Advice.SKIP, f"{why}, or replace the body.", remedy=Options(edits=(Part.BODY,)))
            return Prediction(Advice.SKIP, f"{why}.")
        if prediction.is_ignored and self.edit:
            return Prediction(Advice.SKIP, f"{prediction.why} Check the edit, or discard the message.")
        if prediction.is_ignored and self.to:
            why = f"{prediction.why} It may be meant for another app, so discard it only if no app needs it."
            return Prediction(Advice.SKIP, why)
        if prediction.advice is Advice.SEND and copy.original.failed.was_edited and not self.is_by_name:
            why = "An earlier resubmission may have applied it with edits. Discard it, or resubmit it by its name."
            return Prediction(Advice.SKIP, why)
        if prediction.advice is Advice.SEND:
            try:
                await redelivery.check(copy)
            except ValueError as error:
                return Prediction(Advice.SKIP, f"The broker would refuse it: {first_line(error)}.")
        return prediction

    async def _carry_out(
        self, declared: Declared | None, send: _Send, planned: Sequence[tuple[Copy, Prediction]], report: Report
    ) -> None:
        """Make the planned changes, unless this is a dry run, and report the results in the planned order."""
        if any(prediction.advice is Advice.SEND for _, prediction in planned):
            note_other_readers(declared, self.gaps)

        expected = {}
        for copy, prediction in planned:
            changes = diff(copy.original.delivery, copy.delivery) if self.edit else ()
            expected[copy.name] = Result.of(copy.name, prediction, changes)

        results = {name: result for name, result in expected.items() if not (self.audit and result.outcome.removes)}
        try:
            for advice in (Advice.SEND, Advice.DONE):
                chosen = [(copy, expected[copy.name]) for copy, each in planned if each.advice is advice]
                if self.audit and chosen:
                    await self._change(self.audit, declared, send if advice is Advice.SEND else None, chosen, results)
        finally:
            for name in expected:
                if name in results:
                    report(results[name])

    async def _change(
        self,
        audit: Audit,
        declared: Declared | None,
        send: _Send | None,
        planned: Sequence[tuple[Copy, Result]],
        results: dict[str, Result],
    ) -> None:
        """Write the audit records, send the copies, and remove the originals. Without `send`, only remove them.

        At every moment, `results` has what is known of each message that may have changed.
        """
        action = RESUBMITTED if send else FOUND_DONE
        options = {"beyond_retention": self.beyond_retention, "to": self.to}
        parameters = self.edit.parameters() | {name: value for name, value in options.items() if value}
        subjects = [self.subject(declared, copy, is_at_risk=bool(result.remarks)) for copy, result in planned]

        async with audit.recording(action, subjects, parameters) as outcomes:
            finish = partial(self._send_and_remove, action, send, results, outcomes)

            async def finish_if_held(copy: Copy, result: Result) -> None:
                results[copy.name] = Result(copy.name, Disposition.UNAVAILABLE, _NOT_HELD)
                outcomes.failed.add(copy.name)
                if copy.original.renew and await copy.original.renew():
                    outcomes.failed.remove(copy.name)
                    await finish([(copy, result)])

            if any(copy.original.renew for copy, _ in planned):  # Each poisoned message needs its own requests.
                await gather(finish_if_held(copy, result) for copy, result in planned)
            else:
                await finish(planned)

    async def _send_and_remove(
        self,
        action: str,
        send: _Send | None,
        results: dict[str, Result],
        outcomes: Outcomes,
        planned: Sequence[tuple[Copy, Result]],
    ) -> None:
        failures: Mapping[str, str] = {}
        if send:
            results |= {copy.name: Result.unknown(copy.name, MAY_HAVE_BEEN_SENT) for copy, _ in planned}
            failures = await send([copy for copy, _ in planned])

        for copy, result in planned:
            if copy.name in failures:
                results[copy.name] = Result(copy.name, Disposition.FAILED, failures[copy.name], result.diff)
                outcomes.failed.add(copy.name)
            else:
                results[copy.name] = result

        settled = [copy.original for copy, _ in planned if copy.name not in failures]
        errors = await remove_each(settled, action, is_edited=bool(self.edit))
        outcomes.succeeded.update(each.failed.name for each in settled if send or each.failed.name not in errors)
        for name in errors:
            results[name] = results[name].with_remark(MAY_BE_LISTED)
        if errors:
            raise next(iter(errors.values()))

    def subject(self, declared: Declared | None, copy: Copy, *, is_at_risk: bool) -> Subject:
        """Describe a copy for the audit trail, with its original unless the copy is known to replace that."""
        original = copy.original
        terms = terms_of(declared, original)
        partitions = set(original.failed.partitions)
        if self.edit or self.to:
            partitions.update(partitions_of(declared, copy.delivery))
        if self.to:
            terms |= search_terms(declared, original.delivery)

        if not self.edit:
            # A successor may be the wrong one, or the message another app's, so its original must be recoverable.
            kept = snapshot(original) if self.to or is_at_risk else None
        else:
            kept = snapshot(original) | {"diff": diff(original.delivery, copy.delivery)}
            terms |= search_terms(declared, copy.delivery)
        return Subject(copy.name, original.failed.message_id, terms, kept, partitions, original.failed.failure)
