"""Defines the references by which `explain` finds a marker from a document, or from a message that an outbox sent.

A reference is a short hash, because an id can be long or personal. Nothing that processes messages reads one.
"""

from collections.abc import Iterable
from hashlib import sha256

from ..markers.identified_message import IdentifiedMessage
from ..outbox.messages import CAUSATION_ID

_DIGITS = 12


def references_to(names: Iterable[str]) -> list[str]:
    """Return the reference to each document id or `sent_name`."""
    return [sha256(name.encode(errors="surrogatepass")).hexdigest()[:_DIGITS] for name in names]


def sent_name(cause: object, message_id: str | None) -> str:
    """Name a published message by the key of the message that caused it, and its own id. No document id has a `/`."""
    return f"{cause}/{message_id}"


def references_of(written: Iterable[str], message: IdentifiedMessage, *, is_found_by_message_id: bool) -> str:
    """Return what a marker stores: references to the written documents, and to the message if its id cannot find it."""
    names = [id for id in written if id != message.marker_id]  # An entity that holds the marker leads to it anyway.

    delivery = message.delivery
    if not is_found_by_message_id and CAUSATION_ID in delivery.properties:
        names.append(sent_name(delivery.properties[CAUSATION_ID], delivery.message_id))
    return " ".join(references_to(names))
