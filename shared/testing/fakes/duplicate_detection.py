"""Models how Service Bus drops a message whose id it has recently accepted for the same queue or topic."""

from collections.abc import Collection
from datetime import datetime

from ...app.infrastructure.topology import Topology
from ..messages import PublishedMessage
from ..verifier.comparison import message_fact

ADVICE = "Give each message its own id, or omit message_id=."


class DuplicateDetection:
    """Remembers message ids for each entity's `duplicateDetectionHistoryTimeWindow`. Event hubs have none."""

    def __init__(self, topology: Topology, ignore: Collection[str] = ()) -> None:
        self._windows = {
            name: entity.duplicate_detection_history_time_window
            for entities in (topology.queues, topology.topics)
            for name, entity in entities.items()
        }
        self._ignore = ignore
        self._accepted: dict[tuple[str, str], tuple[datetime, PublishedMessage | None]] = {}

    def accepts(self, entity: str, message_id: str, at: datetime, message: PublishedMessage | None = None) -> bool:
        """Return whether the broker keeps the message. A dropped message does not renew the window."""
        window, first = self._windows.get(entity), self._accepted.get((entity, message_id))
        if window and first and abs(at - first[0]) < window:
            return False
        self._accepted[entity, message_id] = at, message
        return True

    def loss(self, dropped: PublishedMessage) -> str | None:
        """Describe a message that was just dropped, if it differs from the published message that was accepted."""
        _, first = self._accepted[dropped.destination, dropped.message_id]
        if first is None or message_fact(first, self._ignore) == message_fact(dropped, self._ignore):
            return None
        return (
            f"Two different messages to {dropped.destination} have the id {dropped.message_id!r}, "
            "so duplicate detection drops the second."
        )
