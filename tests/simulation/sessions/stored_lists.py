"""Reads the stored lists without the library, so that the checks do not depend on the code that they check."""

import hashlib
import json

from .broker import CONSUMER

UNKNOWN = {"messageId": "(unknown)"}
"""Stands for a slot that is missing."""


def _digest(*values):
    return hashlib.sha256(json.dumps([CONSUMER, *values]).encode()).hexdigest()


def _hidden_id(*values):
    return f"line-ffffffffffff{_digest(*values)[:28]}"


def document_id(session=None):
    """Return the id of a session's own document, or else of the partition's."""
    return _hidden_id(["session", session]) if session else f"line-{_digest()[:40]}"


def slot_id(number, session=None):
    return _hidden_id(number, session) if session else _hidden_id(number)


def awaited_in(documents, session=None):
    document = documents.get(document_id(session))
    return [entry for entry in document.body["awaited"] if "sessions" not in entry] if document else []


def roster_in(documents):
    document = documents.get(document_id())
    return [id for entry in document.body["awaited"] for id in entry.get("sessions", ())] if document else []


def entries_in(documents, session=None):
    """Yield the entries of a list, including those in its slots."""
    for entry in awaited_in(documents, session):
        if "slots" not in entry:
            yield entry
            continue
        for number in range(*entry["slots"]):
            slot = documents.get(slot_id(number, session))
            if slot is None or "isDone" not in slot.body["awaited"]:
                yield slot.body["awaited"] if slot else UNKNOWN


def first_in(documents, session=None):
    return next(entries_in(documents, session), None)
