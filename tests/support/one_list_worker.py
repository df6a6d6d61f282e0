"""Models how 0.5.0 reads and writes a session document.

It keeps one list for a partition, and knows neither the fence, the slots nor the roster.
"""

import hashlib

from shared.idempotency import Blocked, Create, Duplicate, Rejected, Replace, Stale, TransientFailure
from shared.idempotency.ordering.backlog import line_id
from shared.idempotency.storage.store import read_latest


async def keep_in_line(consumer, work):
    """A handler calls this, but it stands for library code, which alone can reach a session's document."""
    work._has_handler_started = False
    document = await work.get(line_id(consumer), for_update=True)
    if document and document["awaited"]:
        if _position(document["awaited"], work.origin.key.digest, work.delivery) != 0:
            raise Blocked("Resubmit that message first.")
        work.replace(document | {"awaited": document["awaited"][1:]})
    work._has_handler_started = True


async def record(consumer, store, partition, key, delivery, outcome, limit):
    """Raises `TransientFailure` if the list is full, so that the message stays at the head of its session."""
    list_id = line_id(consumer)
    document = await read_latest(store, partition, list_id)
    empty = {"id": list_id, "type": "line", "consumer": consumer, "awaited": [], "passedOver": []}
    body = document.body if document else empty
    awaited = list(body["awaited"])
    index = _position(awaited, key, delivery)
    if isinstance(outcome, Rejected):
        entry = {"messageId": delivery.message_id, "key": key, "reason": outcome.reason.value}
        if not (key or delivery.message_id):
            entry["bodyHash"] = _hash(delivery)
        if index is None and len(awaited) == limit:
            raise TransientFailure("The list is full.")
        if index is None:
            awaited = [*awaited, entry][-limit:]
        elif (awaited[index]["key"], awaited[index]["messageId"]) != (key, delivery.message_id):
            awaited[index] = entry
    elif isinstance(outcome, Duplicate | Stale) and index is not None:
        entry = awaited[index]
        is_reused = entry["reason"] == "FingerprintMismatch" and entry["key"] == key
        if not (isinstance(outcome, Duplicate) and (is_reused or not (entry["key"] or entry["messageId"]))):
            del awaited[index]
    if awaited != body["awaited"]:
        changed = {**body, "awaited": awaited}
        write = Replace(list_id, changed, document.etag) if document else Create(list_id, changed)
        await store.commit(partition, [write])


def _position(awaited, key, delivery):
    def is_same(entry):
        if key and entry["key"]:
            return entry["key"] == key
        if delivery.message_id:
            return entry["messageId"] == delivery.message_id
        return entry.get("bodyHash") == _hash(delivery)

    old_id = delivery.properties.get("replacesMessageId")
    same = [index for index, entry in enumerate(awaited) if is_same(entry)]
    replaced = [index for index, entry in enumerate(awaited) if (entry["messageId"] or "") == old_id]
    return next(iter(same or replaced), None)


def _hash(delivery):
    return hashlib.sha256(delivery.body).hexdigest()[:16]
