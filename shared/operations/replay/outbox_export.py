"""Writes the messages that the app has published for one of its consumers to a file for `replay`.

A restore loses a message that was sent before the restore point and processed after it: the broker has dropped it, and
its cause is a duplicate that publishes nothing. Markers absorb the exported messages that were not lost.

Unsent messages are exported too. The relay sends them only once the app runs, and by then the consumer has taken the
later messages that are waiting in the broker.
"""

import asyncio
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO

from ...app import Runtime, SettingsError
from ...app.declarations.declarations import SOURCE_KINDS, ConsumerDeclaration
from ...app.declarations.setting_names import resolve
from ...app.wiring.owners import owner_of
from ...app.wiring.routing import subscription_of
from ...idempotency import Delivery, Destination, Outgoing
from ...idempotency.database.store import Body
from ...idempotency.outbox.owner import Owner
from ...idempotency.outbox.stored_messages import DUE, UNSENT, field_of, kept_message, message_id_of
from ...relay.relay import DEFAULT_RETENTION
from ..environment.services import Services
from ..errors import Gaps, InvalidRequest
from ..risks import Risk, RiskKind, Risks, refusal_with_options
from ..stuck_work import outbox
from ..text import counted, moment
from ..times import EARLIEST
from .inputs import Messages
from .lines import SUFFIXES
from .outbox_entries import as_received, entry_of, is_selected, risks_from_arrival

_SQL_RULES = Risk(
    RiskKind.WRONG_ITEM,
    "The subscription's SQL filters and actions are not applied, so the file can have messages that the consumer "
    "would not receive, or would receive with other properties. Check its entries before you replay them.",
)
_CLOCK_SKEW = timedelta(seconds=1)


@dataclass(frozen=True, slots=True)
class WithoutBody:
    """A message whose entry lacks its body."""

    line: int
    message_id: str
    enqueued_at: datetime


@dataclass(frozen=True, slots=True)
class Exported:
    count: int
    without_body: Sequence[WithoutBody]


@dataclass(frozen=True, slots=True)
class _Times:
    """What an outbox document says about when its message reached the consumer."""

    staged_at: datetime
    sequence: int
    sent_at: datetime | None
    due: datetime

    @classmethod
    def of(cls, document: Body, message: Outgoing | None) -> "_Times":
        sequence = document.get("sequence", 0)
        due = (message and message.due) or _time(document, DUE) or EARLIEST
        sent_at = _time(document, "sentAt")
        if sent_at is None:
            return cls(datetime.fromtimestamp(document[UNSENT], UTC), sequence, None, due)
        return cls(_time(document, "stagedAt") or sent_at, sequence, sent_at, due)

    @property
    def earliest(self) -> datetime:
        """No marker of the message is older, so `replay` judges the message's age by this time."""
        return max(self.staged_at, self.due)

    def latest(self, now: datetime) -> datetime:
        return max(self.sent_at or now, self.earliest)

    def order(self, last_send: datetime) -> tuple[datetime, bool, datetime, int]:
        """Sort by the time of sending, because the workers that commit a partition's messages have different clocks.

        An unsent message follows every send, but not a delayed message that was due after it was published.
        """
        sent_at = self.sent_at or max(last_send, self.staged_at)
        return max(sent_at, self.due), self.sent_at is None, self.staged_at, self.sequence


@dataclass(frozen=True, slots=True)
class _Spooled:
    """An entry in the temporary file, where the bodies wait until their order is known."""

    offset: int
    message_id: str
    has_body: bool
    times: _Times


class OutboxExport:
    """One export of the messages for a consumer that arrived at or after `since`."""

    def __init__(self, services: Services, declared: Messages, since: datetime, risks: Risks) -> None:
        self._services = services
        self._declared = declared
        self._declaration = services.runtime.declarations.consumers[declared.consumer.name]
        self._since = since
        self._risks = risks
        self._now = datetime.now(UTC)

        self._own_owners = _own_owners(services.runtime, self._declaration)
        self._foreseen: dict[Risk, None] = {}
        self._not_due = 0
        self._foreign = Counter[Risk]()

    async def write(self, path: Path, gaps: Gaps) -> Exported:
        """Create the file, and add to `gaps` what it lacks. Raises `InvalidRequest` or `ServiceUnavailable`."""
        self._check(path)

        with tempfile.TemporaryFile() as spool:
            entries = []
            async for document in self._documents():
                if entry := self._spool(document, spool):
                    entries.append(entry)
            self._risks.require_accepted(list(self._foreseen))

            last_send = max((entry.times.sent_at or EARLIEST for entry in entries), default=EARLIEST)
            entries.sort(key=lambda entry: entry.times.order(last_send))
            await asyncio.to_thread(_copy, spool, entries, path)

        self._report(gaps)
        without_body = [
            WithoutBody(line, entry.message_id, entry.times.earliest)
            for line, entry in enumerate(entries, 1)
            if not entry.has_body
        ]
        return Exported(len(entries), without_body)

    def _check(self, path: Path) -> None:
        if not path.name.lower().endswith(SUFFIXES):
            raise InvalidRequest(f"`replay` would skip {path}. Give the file a name that ends in {SUFFIXES[0]}.")
        if path.exists():
            raise InvalidRequest(f"{path} exists, and may have been edited. Remove it, or choose another name.")
        if self._since > self._now:
            raise InvalidRequest("--since is in the future. Pass a time before the restore point.")

    async def _documents(self) -> AsyncIterator[Body]:
        """Yield the sent and unsent messages for the consumer's queue, topic or hub."""
        for container in outbox.containers(self._services):
            async for stored in self._services.queries(container).whole_outbox():
                document = stored.body
                is_parked = "sentAt" not in document and UNSENT not in document
                if field_of(document, "destination") in self._own_owners and not is_parked:
                    yield document

    def _is_foreign(self, document: Body) -> bool:
        owner = Owner.of(document)
        if owner is None or not owner.is_foreign_to(self._own_owners[field_of(document, "destination")]):
            return False

        risk = Risk(RiskKind.OTHER_TARGET, f"Deployment {owner.deployment} published them for {owner.target}.")
        refused = self._risks.refuse([risk])
        self._foreign.update(refused)
        return bool(refused)

    def _spool(self, document: Body, spool: IO[bytes]) -> _Spooled | None:
        """Append a message's entry to the temporary file, unless the consumer has not received it since the time."""
        message, has_body = kept_message(document)
        times = _Times.of(document, message)
        if times.latest(self._now) < self._since or self._is_foreign(document) or not self._is_selected(message):
            return None
        if times.due > self._now:
            self._not_due += 1
            return None

        message_id = message.message_id if message else message_id_of(document)
        if message:
            delivery = as_received(self._declared, message, times.earliest)
        else:
            delivery = Delivery(source="", message_id=message_id, body=b"", enqueued_at=times.earliest)
        if has_body:
            risks = risks_from_arrival(self._declared, delivery, times.latest(self._now) + _CLOCK_SKEW)
            self._foreseen |= dict.fromkeys(risks)

        offset = spool.tell()
        spool.write(entry_of(delivery, has_body=has_body))
        return _Spooled(offset, message_id, has_body, times)

    def _is_selected(self, message: Outgoing | None) -> bool:
        """A message of which nothing was kept may have been selected, so it is named."""
        if message is None:
            return True

        selected = is_selected(subscription_of(self._declaration, self._services.topology), message)
        if selected is None:
            self._foreseen[_SQL_RULES] = None
        return selected is not False

    def _report(self, gaps: Gaps) -> None:
        oldest = self._now - DEFAULT_RETENTION.duration
        if self._since < oldest:
            gaps.warn(f"Messages that arrived before {moment(oldest)} UTC have expired. They are not even named.")
        if self._not_due:
            gaps.note(f"Left out {counted(self._not_due, 'delayed message')}, which Service Bus delivers when due.")
        for risk, count in self._foreign.items():
            gaps.warn(f"Left out {counted(count, 'message')} for another target. {refusal_with_options([risk])}")


def _own_owners(runtime: Runtime, reader: ConsumerDeclaration) -> dict[str, Owner]:
    """Return this deployment with its target, for each name that a stored message may have for the reader's source."""
    declarations = runtime.declarations

    names = {reader.source}
    with suppress(SettingsError):
        names.add(resolve(reader.source, runtime.environment))

    # If the app still publishes to the source's earlier name, those messages are for other readers.
    published = {to.name for consumer in declarations.consumers.values() for to in consumer.publishes}
    names |= {reader.key_source} - published

    kind = SOURCE_KINDS[reader.trigger]
    return {name: owner_of(declarations, runtime.environment, Destination(name, kind)) for name in names}


def _time(document: Body, name: str) -> datetime | None:
    return datetime.fromisoformat(document[name]) if name in document else None


def _copy(spool: IO[bytes], entries: Sequence[_Spooled], path: Path) -> None:
    """Write the entries in this order. A failure leaves no file, because a part would look like a whole export."""
    file = path.open("xb")
    try:
        with file:
            for entry in entries:
                spool.seek(entry.offset)
                file.write(spool.readline())
    except OSError:
        path.unlink()
        raise
