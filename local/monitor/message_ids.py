"""Answers the query of `explain` that pairs the broker's id of a message with its key."""

import json
import re
from collections import deque
from datetime import UTC, datetime

from .failures import LIST, SINCE
from .items import Line

GIVEN = re.compile(rf"{SINCE}let ids = dynamic\((?P<ids>{LIST})\);\nlet prefix = '(?P<prefix>[0-9a-f]*)';\n")
ANSWERED = """
traces
| where timestamp > since
| where tostring(customDimensions.event) in ('Retrying', 'Held', 'StillRunning', 'DeliveryEnded')
| extend consumer = tostring(customDimensions.consumer), messageId = tostring(customDimensions.messageId),
    key = tostring(customDimensions.key)
| where messageId in (ids) or key in (ids) or (isnotempty(prefix) and key startswith prefix)
| distinct consumer, messageId, key
| take 100
"""
"""A copy, so that a change to the query fails until `rows` is changed too."""
COLUMNS = dict.fromkeys(("consumer", "messageId", "key"), "string")
_EVENTS = ("Retrying", "Held", "StillRunning", "DeliveryEnded")
_MAX_RECORDS, _MAX_ROWS = 100_000, 100


class MessageIds:
    def __init__(self) -> None:
        self._records: deque[tuple[datetime, tuple[str, ...]]] = deque(maxlen=_MAX_RECORDS)

    def add(self, line: Line) -> None:
        fields = line.members.get("fields", {})
        if fields.get("event") in _EVENTS:
            at = datetime.fromisoformat(line.members["time"]).astimezone(UTC)
            self._records.append((at, tuple(fields.get(name, "") for name in COLUMNS)))

    def rows(self, since: str, ids: str, prefix: str) -> list[list[str]]:
        """The arguments are the texts of the query's `let` statements."""
        after, wanted = datetime.fromisoformat(since), set(json.loads(ids))
        recent = dict.fromkeys(row for at, row in self._records if at > after)
        rows = [
            [consumer, id, key]
            for consumer, id, key in recent
            if id in wanted or key in wanted or (prefix and key.startswith(prefix))
        ]
        return rows[:_MAX_ROWS]
