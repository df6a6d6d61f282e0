"""Peeks at the messages of a poison queue, and advises on them.

The host copies only a message's text to the poison queue. It records no reason, and the copy has a new id.
"""

import base64
import re
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from azure.storage.queue import QueueMessage

from ....idempotency import Delivery, Reason
from ...commands import Action, Command, Part, saving_body
from ...environment.services import Services
from ...environment.sources import connected
from ...environment.storage_queues import expiry_of, peek_storage_queue
from ...errors import Gaps, InvalidRequest, ServiceUnavailable
from ...next_steps import Step, or_accepting
from ...risks import Risk
from ...text import counted, moment, with_arguments
from ...times import EARLIEST
from ..model import FailedMessage, NotFound, OpenMessage, Selection
from ..sources import once_queues
from .dead_letters import KeyStates, discarding, step_for_queue
from .planner import risks_of_new_id
from .poison_queues import PoisonQueue, by_name

PAGE = 32
"""The most messages that a Storage queue returns for one request. A peek always begins with the first message."""
HIDDEN = "Another command may be working on the queue. After a command was killed, they return within a minute."
_FAILED = "The host gave up on it. The cause is in the app's log."


@dataclass(frozen=True, slots=True, kw_only=True)
class Poisoned(OpenMessage):
    """Its body is the decoded text, or the stored text if that cannot be decoded."""

    was_received: bool
    """Whether an earlier command has had it, and may have sent a copy."""


class PoisonMessages:
    """The `FailedMessages` of one poison queue. It only peeks; `PoisonRepair` changes the queue."""

    command = "dead-letters"

    def __init__(self, services: Services, queue: PoisonQueue) -> None:
        self.services = services
        self.queue = queue
        self.count = 0
        """The number of all messages at the last peek, including hidden ones."""
        self._uses_base64 = once_queues.uses_base64(services, queue.source)
        self._peeked: dict[str, Poisoned] = {}

    async def length(self) -> int:
        await self._first_page()
        return self.count

    async def peek(self, selection: Selection, gaps: Gaps) -> list[Poisoned]:
        """Return the selected messages among the first visible ones, and note in `gaps` if the queue has more."""
        entity, page = self.queue.entity, await self._first_page()
        if self.count > len(page) == PAGE:
            gaps.note(
                f"Only the first {PAGE} of the {self.count:,} messages in {entity} were read, because a Storage queue "
                "shows no more. In a terminal and without --dry-run, `resubmit` and `discard` go through all of them."
            )
        elif self.count > len(page):
            gaps.note(f"{entity} has {counted(self.count - len(page), 'hidden message')}. {HIDDEN}")
        if self.queue.reader:
            gaps.note(self.queue.read_by_app)
        found = [self.read(each, was_received=bool(each.dequeue_count)) for each in page]
        self._peeked = {each.failed.name: each for each in found}
        now = datetime.now(UTC)
        return [each for each in found if selection.matches(each.failed, now)]

    async def find(self, selection: Selection, gaps: Gaps | None = None) -> Sequence[FailedMessage]:
        """Without `gaps`, a name that may be among the unread messages raises `NotFound`, which says so."""
        unread = gaps or Gaps()
        found = await self.peek(selection, unread)
        if not gaps and not found and selection.names:
            raise NotFound(" ".join([f"Not found: {', '.join(sorted(selection.names))}.", *unread.notes]))
        return [each.failed for each in found]

    async def identified(self, messages: Sequence[FailedMessage], gaps: Gaps | None = None) -> Sequence[FailedMessage]:  # noqa: ARG002
        return messages

    def is_name(self, text: str) -> bool:
        return text.rpartition(":")[0] == self.queue.name

    async def open(self, messages: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:  # noqa: ARG002
        yield [self._peeked[each.name] for each in messages]

    def read(self, message: QueueMessage, *, was_received: bool) -> Poisoned:
        text = message.content or ""
        decoded = _decoded(text) if self._uses_base64 else text.encode()
        body = text.encode() if decoded is None else decoded
        key = None if decoded is None else once_queues.lasting_key(self.services, self.queue.source, body)
        source, expiry = self.queue.source.entity, expiry_of(message)
        failed = FailedMessage(
            name=f"{self.queue.name}:{message.id}",
            consumer=self.queue.name,
            source=source,
            reason=Reason.MALFORMED if decoded is None else Reason.FAILED,
            description=once_queues.NOT_BASE64 if decoded is None else _FAILED,
            message_id=key.text if key else None,
            since=message.inserted_on or EARLIEST,
            body_bytes=len(body),
            aliases=frozenset({key.text, key.digest} if key else ()),
            keys=frozenset({key.digest} if key else ()),
        )
        return Poisoned(
            failed=failed,
            delivery=Delivery(source=source, message_id=failed.message_id, body=body),
            remove=_refuse_removal,
            broker_properties={"expires": f"{moment(expiry)} UTC"} if expiry else {},
            encoded_text=text,
            was_received=was_received,
        )

    async def step_for_all(self, preparation: Command | None) -> Step:
        """Advise on the whole queue, from its first messages. `preparation` shows why they failed."""
        peeked = await self.peek(Selection(), Gaps())
        step = self.queue.next_step(preparation, self._risks_of(peeked))
        if self.queue.reader or not peeked:
            return step
        advice = "If the first message in that list is no longer needed, discard it."
        return step.or_else(replace(discarding(peeked[0].failed), advice=advice))

    async def next_step(self, message: OpenMessage) -> Step:
        if self.queue.reader:
            return self.queue.next_step()

        failed = message.failed
        source = self.queue.source
        if unbound := once_queues.why_unbound(source, message):
            _, advice = unbound
            editing = Command(Action.RESUBMIT, (failed.name,), self.command, edits=(Part.BODY,))
            return Step(advice, editing, discarding(failed), preparation=saving_body(self.command, failed.name))

        states = KeyStates(self.services, source.owner)
        step = await step_for_queue(self.services, source, failed, "Fix the cause, which is in the app's log.", states)
        return or_accepting(step, self._risks_of([message])) if step.action is Action.RESUBMIT else step

    def _risks_of(self, messages: Sequence[OpenMessage]) -> Sequence[Risk]:
        """Return the risks of the first message that can be resubmitted, but may then get another key."""
        source = self.queue.source
        for message in messages:
            if not (message.failed.key or once_queues.why_unbound(source, message)):
                return risks_of_new_id(self.services, source, message.delivery.body)
        return ()

    async def _first_page(self) -> list[QueueMessage]:
        async with connected(self.services, self.queue.source) as broker:
            page, self.count = await peek_storage_queue(broker, self.queue.entity)
        return page


async def note_poison_queues(services: Services, gaps: Gaps) -> None:
    """Name each poison queue that holds messages. One that cannot be read is no error, because it was not asked for."""
    for queue in by_name(services).values():
        try:
            count = await PoisonMessages(services, queue).length()
        except (InvalidRequest, ServiceUnavailable) as error:
            gaps.note_failure(f"The poison queue {queue.entity} was not checked.", error)
            continue

        if count:
            sentence = f"The poison queue {queue.entity} has {counted(count, 'message')}. It is listed separately."
            gaps.note(with_arguments(sentence, queue.listing.arguments))


def _decoded(text: str) -> bytes | None:
    """Like the host, ignore white space."""
    try:
        return base64.b64decode(re.sub(r"[ \t\r\n]", "", text), validate=True)
    except ValueError:
        return None


async def _refuse_removal(state: str, *, is_edited: bool = False) -> None:  # noqa: ARG001
    raise InvalidRequest("A message of a poison queue must be received before it can be removed.")
