"""Peeks at the messages of a poison queue, and decides whether each can go back to its function.

The host copies only a message's text to the poison queue. It records no reason, and the copy has a new id.
"""

import base64
import re
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from uuid import uuid4

from azure.functions.queue import QueueMessage as Triggered
from azure.storage.queue import QueueMessage

from ....app.once import messages
from ....app.once.triggers import is_binary
from ....idempotency import DeduplicationKey, Delivery, Reason, Rejection
from ...commands import Action, Command, Part, saving_body
from ...environment.services import Services
from ...environment.sources import connected
from ...environment.storage_queues import expiry_of, peek_storage_queue
from ...errors import Gaps, InvalidRequest, ServiceUnavailable
from ...project.plain_functions import plain_bindings
from ...risks import Risk, RiskKind
from ...steps import IRREVERSIBLE, NO_LONGER_NEEDED, Step, or_accepting
from ...text import counted, moment, with_arguments
from ...times import EARLIEST, LATEST
from ..model import FailedMessage, NotFound, OpenMessage, Selection
from ..prediction import Advice, Prediction
from .dead_letters import refusal_if_expired, refusal_if_used
from .outputs import freeing, with_freeing
from .parked import UNKNOWN_KEY, uses_base64
from .poison_queues import PoisonQueue, by_name

PAGE = 32
"""The most messages that a Storage queue returns for one request. A peek always begins with the first message."""
HIDDEN = "Another command may be working on the queue. After a command was killed, they return within a minute."
_FAILED = "The host gave up on it. The cause is in the app's log."
_NOT_BASE64 = "It is not base64, which the host expects, so the function was not called."
_ENCODE = (
    'If all producers send plain text, set messageEncoding to "none" in host.json, and deploy. '
    "Otherwise resubmit it with a body, which is then encoded."
)
_NOT_UTF8 = "It is not UTF-8, which the host expects, so it would fail again."
_CONVERT = "Have the producer send UTF-8, and resubmit the message with its body in that encoding."
_KEY_FROM_ID = "Its key depends on its id, and a copy gets a new id. If its function has run, it runs again."


@dataclass(frozen=True, slots=True)
class Poisoned:
    id: str
    text: str = field(repr=False)
    """The message as it is stored."""
    opened: OpenMessage
    """Its body is the decoded text, or the stored text if that cannot be decoded."""
    was_received: bool
    """Whether an earlier command has had it, and may have sent a copy."""

    @property
    def name(self) -> str:
        return self.opened.failed.name


class PoisonMessages:
    """The `FailedMessages` of one poison queue. It only peeks; `PoisonRepair` changes the queue."""

    command = "dead-letters"

    def __init__(self, services: Services, queue: PoisonQueue) -> None:
        self.services = services
        self.queue = queue
        self.count = 0
        """The number of all messages at the last peek, including hidden ones."""
        self._protected = services.once_functions[queue.source.owner]
        self.uses_base64 = uses_base64(self._protected, services.target.settings)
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
        self._peeked = {each.name: each for each in found}
        now = datetime.now(UTC)
        return [each for each in found if selection.matches(each.opened.failed, now)]

    async def find(self, selection: Selection, gaps: Gaps | None = None) -> Sequence[FailedMessage]:
        """Without `gaps`, a name that may be among the unread messages raises `NotFound`, which says so."""
        unread = gaps or Gaps()
        found = await self.peek(selection, unread)
        if not gaps and not found and selection.names:
            raise NotFound(" ".join([f"Not found: {', '.join(sorted(selection.names))}.", *unread.notes]))
        return [each.opened.failed for each in found]

    async def identified(self, messages: Sequence[FailedMessage], gaps: Gaps | None = None) -> Sequence[FailedMessage]:  # noqa: ARG002
        return messages

    def is_name(self, text: str) -> bool:
        return text.rpartition(":")[0] == self.queue.name

    async def open(self, messages: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:  # noqa: ARG002
        yield [self._peeked[each.name].opened for each in messages]

    def read(self, message: QueueMessage, *, was_received: bool) -> Poisoned:
        text = message.content or ""
        decoded = _decoded(text) if self.uses_base64 else text.encode()
        body = text.encode() if decoded is None else decoded
        key = None if decoded is None else self._lasting_key(body)
        source, expiry = self.queue.source.entity, expiry_of(message)
        failed = FailedMessage(
            name=f"{self.queue.name}:{message.id}",
            consumer=self.queue.name,
            source=source,
            reason=Reason.MALFORMED if decoded is None else Reason.FAILED,
            description=_NOT_BASE64 if decoded is None else _FAILED,
            message_id=key.text if key else None,
            since=message.inserted_on or EARLIEST,
            body_bytes=len(body),
            aliases=frozenset({key.text, key.digest} if key else ()),
            keys=frozenset({key.digest} if key else ()),
        )
        opened = OpenMessage(
            failed=failed,
            delivery=Delivery(source=source, message_id=failed.message_id, body=body),
            remove=_refuse_removal,
            broker_properties={"expires": f"{moment(expiry)} UTC"} if expiry else {},
            key=key.digest if key else None,
        )
        return Poisoned(message.id, text, opened, was_received)

    async def predict(
        self, message: OpenMessage, new_body: bytes | None = None, *, beyond_retention: bool = False
    ) -> Prediction:
        failed, owner = message.failed, self.queue.source.owner
        if new_body is None and (unreadable := self._unreadable(message)):
            return Prediction(Advice.SKIP, " ".join(unreadable), remedy=self._on(failed, Action.SHOW_MESSAGE))
        problem = None if new_body is None else self._problem_of(new_body)
        if problem:
            return Prediction(Advice.SKIP, problem)

        body = message.delivery.body if new_body is None else new_body
        key = self._lasting_key(body)
        if key is None or key.digest != message.key:
            used = await refusal_if_used(self.services, owner, message, is_edited=new_body is not None)
            if used:
                return used
        if not beyond_retention and (expired := refusal_if_expired(self.services, owner, failed)):
            return expired
        if key is None:
            return Prediction(Advice.SEND, f"It is sent to {failed.source}.", risks=(self._risk_of_new_id(body),))

        # Even with a finished key it is sent, because the host may have failed to write the function's outputs.
        consequence = await with_freeing(self.services, owner, key.digest, "A finished key does not run again.")
        return Prediction(Advice.SEND, f"It is sent to {failed.source}. {consequence}")

    async def step_for_all(self, preparation: Command | None) -> Step:
        """Advise on the whole queue, from its first messages. `preparation` shows why they failed."""
        peeked = [each.opened for each in await self.peek(Selection(), Gaps())]
        keyless = [each for each in peeked if each.key is None and not self._unreadable(each)]
        risks = [self._risk_of_new_id(each.delivery.body) for each in keyless[:1]]

        step = self.queue.next_step(preparation, risks)
        if self.queue.reader or not peeked:
            return step
        discard = self._on(peeked[0].failed, Action.DISCARD_MESSAGE)
        return step.or_else(Step("If the first message in that list is no longer needed, discard it.", discard))

    def _risk_of_new_id(self, body: bytes) -> Risk:
        return Risk(RiskKind.DUPLICATE, _KEY_FROM_ID if self._key_of(body, EARLIEST) else UNKNOWN_KEY)

    async def next_step(self, message: OpenMessage) -> Step:
        if self.queue.reader:
            return self.queue.next_step()
        failed = message.failed
        resubmit = self._on(failed, Action.RESUBMIT)
        discard = Step(NO_LONGER_NEEDED, self._on(failed, Action.DISCARD_MESSAGE))
        if unreadable := self._unreadable(message):
            _, advice = unreadable
            saving = saving_body(self.command, failed.name)
            return Step(advice, replace(resubmit, edits=(Part.BODY,)), discard, preparation=saving)
        prediction = await self.predict(message)
        if prediction.advice is Advice.SEND:
            free = await freeing(self.services, self.queue.source.owner, message.key)
            step = Step("Fix the cause, which is in the app's log.", resubmit, free).or_else(discard)
            return or_accepting(step, prediction.risks)
        anyway = Step(f"{prediction.why} {IRREVERSIBLE}", replace(resubmit, beyond_retention=True), discard)
        reading = replace(self._on(failed, Action.SHOW_MESSAGE), shows_body=True)
        return Step("Find out whether its work was done.", reading, anyway)

    def _on(self, message: FailedMessage, action: Action) -> Command:
        return Command(action, (message.name,), self.command)

    async def _first_page(self) -> list[QueueMessage]:
        async with connected(self.services, self.queue.source) as broker:
            page, self.count = await peek_storage_queue(broker, self.queue.entity)
        return page

    def _unreadable(self, message: OpenMessage) -> tuple[str, str] | None:
        """Return the cause and its remedy, if the host cannot pass this message to the function."""
        if message.failed.reason == Reason.MALFORMED:
            return _NOT_BASE64, _ENCODE
        if not _is_utf8(message.delivery.body) and not self._takes_binary():
            return _NOT_UTF8, _CONVERT
        return None

    def _problem_of(self, new_body: bytes) -> str | None:
        """Return why the function could not use this body. Of a helper's message, only the encoding can be checked."""
        if not self._takes_binary() and not _is_utf8(new_body):
            return "The new body is not UTF-8, which the host expects. Save the file as UTF-8."
        if not self._protected.trigger:
            return None

        message = _triggered(new_body, datetime.now(UTC))
        try:
            messages.key_of(self._protected.declaration, message)
            messages.fingerprints_of(self._protected.declaration, message)
        except Rejection as rejection:
            if not _is_fault_of_code(rejection, message):
                advice = "Check the file's syntax and fields, and that it has no byte order mark."
                return f"The new body would be parked: {rejection.description} {advice}"
        return None

    def _takes_binary(self) -> bool:
        bindings = plain_bindings(self.services.app)[self.queue.source.function]
        [trigger] = [binding for binding in bindings if binding["type"] == "queueTrigger"]
        return is_binary(trigger)

    def _lasting_key(self, body: bytes) -> DeduplicationKey | None:
        """Return the key that every message with this body has, whatever its id and time."""
        key = self._key_of(body, EARLIEST)
        return key if key == self._key_of(body, LATEST) else None

    def _key_of(self, body: bytes, inserted_at: datetime) -> DeduplicationKey | None:
        """Return None if `identity` fails, or if it receives something other than the trigger's message."""
        if not self._protected.trigger:
            return None
        with suppress(Rejection):
            return messages.key_of(self._protected.declaration, _triggered(body, inserted_at))
        return None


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


def _triggered(body: bytes, inserted_at: datetime) -> Triggered:
    return Triggered(id=str(uuid4()), body=body, dequeue_count=1, insertion_time=inserted_at)  # type: ignore[no-untyped-call]


def _is_fault_of_code(rejection: Rejection, message: Triggered) -> bool:
    """For example, `identity` may need a service that the operator's machine cannot reach."""
    error = rejection.__cause__
    if not isinstance(error, Exception):
        return False
    return messages.is_basic_fault(error) or messages.is_other_fault(error, "queueTrigger", message)


def _is_utf8(body: bytes) -> bool:
    try:
        body.decode()
    except UnicodeDecodeError:
        return False
    return True


def _decoded(text: str) -> bytes | None:
    """Like the host, ignore white space."""
    try:
        return base64.b64decode(re.sub(r"[ \t\r\n]", "", text), validate=True)
    except ValueError:
        return None


async def _refuse_removal(state: str, *, is_edited: bool = False) -> None:  # noqa: ARG001
    raise InvalidRequest("A message of a poison queue must be received before it can be removed.")
