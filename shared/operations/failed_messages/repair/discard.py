"""Removes failed messages without processing them. The audit trail keeps their content."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby

from ....app import Declared, Service
from ...audit.earlier_try import EarlierTry
from ...audit.trail import DISCARDED, Audit, Subject
from ...commands import Filters, Options
from ...environment.app_code import AppCode
from ...environment.services import Services
from ...errors import InvalidRequest, ServiceUnavailable
from ..causes import is_too_old_to_compare
from ..copies.other_readers import may_belong_to_others
from ..copies.prediction import RETRY_BUDGET, Advice, Prediction, predict
from ..identification import deliveries_of, terms_of
from ..model import FailedMessage, FailedMessages, OpenMessage, Selection, snapshot
from ..sources.dead_letters import DeadLetters
from .batches import in_batches, remove_each
from .open_calls import open_calls
from .results import Disposition, Report, Result

_KEPT = "The audit trail keeps a copy."
_MAY_BE_GONE = f"It may or may not have been discarded. If it is still listed, discard it again. {_KEPT}"
_NOT_DISCARDED = "It is still listed. Discard it again."


@dataclass(frozen=True, slots=True, kw_only=True)
class Discard:
    services: Services
    source: FailedMessages
    audit: Audit | None
    """Records the removals in the audit trail. None makes this a dry run."""
    is_named: bool = True
    """Whether the operator has named the messages or their entity. Otherwise those of other apps are skipped."""

    @property
    def earlier_try(self) -> EarlierTry:
        return EarlierTry(self.services, "discard")

    async def run(self, messages: Sequence[FailedMessage], report: Report) -> None:
        """Discard the messages and report each result. Raises `InvalidRequest` or `ServiceUnavailable`."""
        for consumer, group in groupby(messages, key=lambda message: message.consumer):
            if self.is_named or not may_belong_to_others(self.services, self.source, consumer):
                await in_batches(self.source, list(group), self.process, report, lock=self.audit is not None)
                continue

            why = f"Another app may read {consumer}. To include the message, select it by its name or its consumer."
            for message in group:
                skipped = Prediction(Advice.SKIP, why, remedy=Options(filters=Filters(consumer)))
                report(Result.of(message.name, skipped))

    async def _processed(self, batch: Sequence[OpenMessage]) -> set[str]:
        """Name the messages that are already processed, as after a killed resubmission or during a session's repair."""
        declared = self.services.consumers.get(batch[0].failed.consumer)
        if declared is None or declared.consumer.latest_state:
            return set()
        if declared.consumer.name in AppCode.current().given_up:  # A prediction would run the same code.
            return set()

        deliveries = [deliveries_of(declared, each.delivery) for each in batch]
        with suppress(InvalidRequest, ServiceUnavailable):  # A discard does not need the database.
            async with self.services.calling(Service.COSMOS, timeout=RETRY_BUDGET):
                predicted = zip(batch, await predict(declared.consumer, deliveries), strict=True)
            return {each.failed.name for each, seen in predicted if seen.advice is Advice.DONE and not seen.is_ignored}
        return set()

    async def process(self, batch: Sequence[OpenMessage], report: Report) -> None:
        """Discard opened messages of one consumer."""
        processed = await self._processed(batch)
        calls = await open_calls(self.services, batch)
        results = [_discarded(message.failed, processed, calls.get(message.failed.name)) for message in batch]
        if not self.audit:
            for result in results:
                report(result)
            return

        declared = self.services.consumers.get(batch[0].failed.consumer)
        async with self.audit.recording(DISCARDED, [_subject(declared, message) for message in batch]) as outcomes:
            names = {result.name for result in results}
            try:
                errors = await remove_each(batch, DISCARDED)
                listed = await self._still_listed(names)
                outcomes.succeeded.update(names - errors.keys() - listed)
                outcomes.failed.update(errors.keys() & listed)
            finally:
                for result in results:
                    if result.name in outcomes.succeeded:
                        report(result)
                    elif result.name in outcomes.failed:
                        report(Result(result.name, Disposition.UNAVAILABLE, _NOT_DISCARDED))
                    else:
                        report(Result.unknown(result.name, _MAY_BE_GONE))

            if errors:
                raise next(iter(errors.values()))
            if listed:
                raise ServiceUnavailable("Service Bus has not removed all messages. Run the command again.")

    async def _still_listed(self, names: Collection[str]) -> set[str]:
        """The SDK does not wait for Service Bus to confirm a removal, so one can be lost with the connection."""
        if not isinstance(self.source, DeadLetters):
            return set()
        return {message.name for message in await self.source.find(Selection(names=frozenset(names)))}


def _discarded(message: FailedMessage, processed: Collection[str], calls: str | None) -> Result:
    remarks = [calls] if calls else []
    if message.name in processed:
        remarks.append("It has already been processed, and discarding does not undo that.")
    elif message.session_entries and not is_too_old_to_compare(message.reason, message.description):
        remarks.append("A blocked session keeps waiting for it, and processes any other copy of it.")
    return Result(message.name, Disposition.DISCARDED, " ".join([*remarks, _KEPT]), remarks=remarks)


def _subject(declared: Declared | None, message: OpenMessage) -> Subject:
    failed = message.failed
    terms = terms_of(declared, message)
    return Subject(failed.name, failed.message_id, terms, snapshot(message), failed.partitions, failed.failure)
