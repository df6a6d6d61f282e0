"""Stores when an event began to fail, so that a restart of the app does not restart `Holding.longest`.

A queue needs no such record, because the broker counts the deliveries of each message.
"""

import hashlib
import json
from contextlib import suppress
from datetime import datetime, timedelta

from ..database.ids import MARKER_PREFIX
from ..database.partition_key import PartitionKey
from ..database.store import Create, Store
from ..delivery import Delivery
from ..errors import CommitConflict
from .history import name_of

PREFIX = MARKER_PREFIX + "failing-"
"""Handlers can neither read nor find a document whose id begins like that of a marker."""
STORED_AFTER = 300.0
"""Seconds for which an event must have failed in this process. Most failures end sooner, and then store nothing."""
_FIELD = "failureRecord"
_SCHEMA = 1
_SPARE_TIME = timedelta(days=1)
_MAX_TTL = timedelta(days=90)
"""Event Hubs keeps no event for longer."""


async def first_failure(store: Store, consumer: str, event: Delivery, since: datetime, longest: timedelta) -> datetime:
    """Store `since`, unless an earlier process has stored a time. Return the time that is stored."""
    # The enqueued time distinguishes a resubmitted event, which gets the full time again.
    name = json.dumps([consumer, name_of(event), event.enqueued_at and event.enqueued_at.isoformat()])
    id = PREFIX + hashlib.sha256(name.encode()).hexdigest()[:40]
    partition = PartitionKey.parse(store.partition_property).placeholder(id)

    body = {"id": id, "type": _FIELD, _FIELD: {"schema": _SCHEMA, "consumer": consumer, "since": since.isoformat()}}
    ttl = min(longest, _MAX_TTL) + _SPARE_TIME
    try:
        await store.commit(partition, [Create(id, body, ttl=int(ttl.total_seconds()))])
    except CommitConflict as conflict:
        stored = await store.read(partition, id, bookmark=conflict.bookmark)
        if stored:
            with suppress(KeyError, TypeError, ValueError):
                return min(since, datetime.fromisoformat(stored.body[_FIELD]["since"]))
    return since
