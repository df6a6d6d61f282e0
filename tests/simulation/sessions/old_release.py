"""Models how earlier releases read and write a session document.

0.5.0 knows neither the fence nor the slots. 0.11.0 is today's code, but neither writes nor honours `earlyVersion`.
"""

import hashlib
from contextvars import ContextVar

from shared.idempotency import Blocked, Create, Duplicate, Rejected, Replace, Stale, TransientFailure
from shared.idempotency.ordering import session_gaps, sessions
from shared.idempotency.ordering.backlog import line_id
from shared.idempotency.ordering.early_versions import EARLY_VERSION
from shared.idempotency.storage.store import read_latest

from .broker import CONSUMER

_ID = line_id(CONSUMER)
IS_0_11 = ContextVar("is 0.11.0", default=False)


def patches_for_0_11():
    """Return the owner, name and replacement of each function that 0.11.0 lacks, or has in another form."""

    def is_outdated(known, entry, current=session_gaps._is_outdated):
        return current({name: known[name] for name in known.keys() - {EARLY_VERSION}}, entry)

    def on_old_instance(owner, name, old):
        current = getattr(owner, name)
        return owner, name, lambda *arguments: (old if IS_0_11.get() else current)(*arguments)

    return [
        on_old_instance(sessions, "waits_for", lambda *_: False),
        on_old_instance(session_gaps, "waits_for", lambda *_: False),
        on_old_instance(session_gaps, "_early_version", lambda _: {}),
        on_old_instance(session_gaps, "_is_outdated", is_outdated),
    ]


async def keep_in_line(work):
    document = await work.get(_ID, for_update=True)
    if document and document["awaited"]:
        if _position(document["awaited"], work.origin.key.digest, work.delivery) != 0:
            raise Blocked("Resubmit that message first.")
        work.replace(document | {"awaited": document["awaited"][1:]})


async def record(store, partition, key, delivery, outcome, limit):
    """Raises `TransientFailure` if the list is full, so that the message stays at the head of its session."""
    document = await read_latest(store, partition, _ID)
    empty = {"id": _ID, "type": "line", "consumer": CONSUMER, "awaited": [], "passedOver": []}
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
        write = Replace(_ID, changed, document.etag) if document else Create(_ID, changed)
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
