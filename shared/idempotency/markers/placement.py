"""Where a marker lives: beside the documents, or in one of them. Either way it is the first operation of the commit."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol

from ..documents.ids import document_id
from ..errors import IdentityMismatch, NoStableKey, Unresolved
from ..identity.delivery import Delivery
from ..identity.keys import DeduplicationKey
from ..identity.named import named
from ..store import Create, Document, Operation
from .claims import CLAIMED_UNTIL
from .marker import FIELD, MARKER_PREFIX, Marker, is_newer
from .retention import RetentionWindow
from .tombstones import RETENTION, Recreate, check_ttl


class Placement(Protocol):
    """How a consumer stores its markers."""

    @property
    def documents(self) -> int:
        """How many documents a marker adds to what the handler stages."""
        ...

    def marker_id(self, delivery: Delivery, key: DeduplicationKey) -> str:
        """Id of the document that carries the marker; the same for every delivery of a message.

        Raises a `Rejection` when the message names none that can be used.
        """
        ...

    def with_marker(self, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
        """The operations to commit, marker first: a conflict on operation 0 is then a conflict on the marker.

        Raises `LookupError` when what is staged leaves no place for the marker.
        """
        ...


@dataclass(frozen=True, slots=True)
class InboxMarker:
    """A marker document beside the business documents; it expires on its own, they do not."""

    retention: RetentionWindow
    """How long the marker lives after its commit."""
    documents: ClassVar[int] = 1

    def marker_id(self, delivery: Delivery, key: DeduplicationKey) -> str:  # noqa: ARG002 - the port's signature
        return MARKER_PREFIX + key.digest

    def with_marker(self, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
        body: dict[str, Any] = {"id": marker_id, "type": "marker", FIELD: marker.to_json()}
        claim = marker.claim
        if claim and not claim.is_final:
            body[CLAIMED_UNTIL] = claim.until.timestamp()
            if any(record.done or record.in_doubt for record in marker.effects.values()):
                # No TTL: a call that may have happened stays listed until a commit or an operator accounts for it.
                return [Create(marker_id, body), *staged]
        return [Create(marker_id, body, ttl=self.retention.seconds), *staged]


@dataclass(frozen=True, slots=True)
class EntityAsMarker:
    """The document that the message creates is its own marker: one document, one create, kept as long as the entity."""

    entity_id: Callable[[Delivery], object]
    """The created document's id, taken from what identifies the message. May raise a `Rejection`."""
    retention: RetentionWindow | None = None
    """How long the marker outlives an entity that a handler deletes; 30 days if None."""
    documents: ClassVar[int] = 0

    def marker_id(self, delivery: Delivery, key: DeduplicationKey) -> str:  # noqa: ARG002 - the port's signature
        entity_id = named(self.entity_id(delivery), "entity")
        try:
            return document_id(entity_id)
        except ValueError as error:
            raise NoStableKey(f"The message's entity id is invalid: {error}") from error

    def with_marker(self, marker_id: str, marker: Marker, staged: Sequence[Operation]) -> list[Operation]:
        """Add the marker to the entity. The handler must create it, and the commit must not delete it."""
        writes = [position for position, operation in enumerate(staged) if operation.id == marker_id]
        if len(writes) == 1 and isinstance(create := staged[writes[0]], Create | Recreate):
            retention = {RETENTION: self.retention.seconds} if self.retention else {}
            # A create even over a tombstone, which may be this very message's.
            entity = Create(marker_id, {**create.body, FIELD: marker.to_json() | retention})
            check_ttl(entity.body)
            return [entity, *staged[: writes[0]], *staged[writes[0] + 1 :]]
        raise LookupError(f"The handler did not create document {marker_id!r}, which should carry the marker.")


def marker_in(document: Document | None) -> Marker | None:
    """The marker that a document carries; None where there is no document.

    Raises `IdentityMismatch` for a document without a readable marker: something else than a message of this kind
    wrote it. Raises `TransientFailure` for a marker that only a newer version of the app can read.
    """
    if document is None:
        return None
    if FIELD not in document.body:
        raise IdentityMismatch(f"Document {document.id} already exists and no message created it. Use another id.")
    try:
        return Marker.from_json(document.body[FIELD])
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        if is_newer(document.body[FIELD]):
            raise Unresolved(f"Marker {document.id} was written by a newer version of the app.") from error
        raise IdentityMismatch(f"Document {document.id} already exists, and its {FIELD} field is invalid.") from error
