"""Models how Service Bus drops a message whose id it has recently accepted for the same queue or topic."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from ...app.declarations.declarations import Trigger
from ...app.topology.model import Topology
from ...idempotency import Duplicate, Outcome, Processed
from ...idempotency.keys.fingerprint import Fingerprint
from ...idempotency.outbox.messages import CAUSATION_ID
from ..comparison import message_fact
from ..messages import Message, PublishedMessage, encode
from .routing import Envelope

ADVICE = "Give each message its own id, or omit message_id=."
_WOULD_DROP = (
    "The app processed this message, but Service Bus would drop it, because another message to {entity} recently had "
    "the id {id!r}. Give each message its own id. If the producer must share ids, {entity} has to be created with "
    "duplicateDetectionHistoryTimeWindow set to null in topology.json."
)


@dataclass
class _Accepted:
    at: datetime
    message: Message | PublishedMessage
    may_be_copy: bool
    hides_another: bool = False
    """Whether the app has processed a different message with this id, and that has not been reported yet."""


class DuplicateDetection:
    """Remembers message ids for each entity's `duplicateDetectionHistoryTimeWindow`. Event hubs have none."""

    def __init__(self, topology: Topology, ignore: Collection[str] = ()) -> None:
        self._windows = {
            name: entity.duplicate_detection_history_time_window
            for entities in (topology.queues, topology.topics)
            for name, entity in entities.items()
        }
        self._ignore = ignore
        self._accepted: dict[tuple[str, str], _Accepted] = {}

    def accepts(self, entity: str, message_id: str, at: datetime, message: Message | PublishedMessage) -> bool:
        """Return whether the broker keeps the message. A dropped message does not renew the window."""
        window, first = self._windows.get(entity), self._accepted.get((entity, message_id))
        if window and first and abs(at - first.at) < window:
            return False
        self._accepted[entity, message_id] = _Accepted(at, message, may_be_copy=isinstance(message, Message))
        return True

    def loss(self, dropped: PublishedMessage) -> str | None:
        """Describe a message that was just dropped, if it differs from the published message that was accepted."""
        first = self._accepted[dropped.destination, dropped.message_id].message
        if isinstance(first, Message) or message_fact(first, self._ignore) == message_fact(dropped, self._ignore):
            return None
        return (
            f"Two different messages to {dropped.destination} have the id {dropped.message_id!r}, "
            "so duplicate detection drops the second."
        )

    def record_sent(self, envelope: Envelope) -> Callable[[Sequence[Outcome]], str | None]:
        """Remember a message that a test sends, and return a function to call with its outcomes.

        That function describes a loss once it is known. With concurrent sends, the accepted message can end last. If
        it is then a duplicate, the other one was only a copy of it.
        """
        message, entity = envelope.input, envelope.target.source
        is_service_bus = envelope.target.trigger in (Trigger.QUEUE, Trigger.SUBSCRIPTION)
        if not (is_service_bus and isinstance(message, Message) and message.message_id):
            return lambda _: None
        snapshot = replace(message, properties=dict(message.properties))  # The test may change its dict later.
        is_accepted = self.accepts(entity, message.message_id, envelope.sent_at, snapshot)
        accepted = self._accepted[entity, message.message_id]
        differs = not is_accepted and _content(accepted.message) != _content(message)

        def ended(outcomes: Sequence[Outcome]) -> str | None:
            if is_accepted:
                accepted.may_be_copy = any(isinstance(each, Duplicate) for each in outcomes)
            elif differs and any(isinstance(each, Processed) for each in outcomes):
                accepted.hides_another = True
            if accepted.may_be_copy or not accepted.hides_another:
                return None
            accepted.hides_another = False
            return _WOULD_DROP.format(entity=entity, id=message.message_id)

        return ended


def _content(message: Message | PublishedMessage) -> tuple[object, ...]:
    """Return what a copy has in common with its original."""
    body, _ = encode(message.body)
    properties = {name: value for name, value in message.properties.items() if name != CAUSATION_ID}
    return Fingerprint.of(body), message.subject, message.session_id, properties
