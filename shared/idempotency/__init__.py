"""Idempotent consumers: at-least-once delivery, effectively-once result, within the retention window.

`__all__` is the API. Standard library only.
Subpackages answer one question each: `identity` (what is it?), `proof` (was it done, or begun?), `work` (what does it
do, inside the database and outside?), `flow` (how does it end?).
"""

from . import _moved
from .clock import Clock, SystemClock
from .consumer import IdempotentConsumer
from .errors import (
    AlreadyExists,
    Blocked,
    CommitConflict,
    Conflict,
    Contended,
    Doubtful,
    Failed,
    FingerprintMismatch,
    IdentityMismatch,
    Malformed,
    NoStableKey,
    PreconditionFailed,
    Reason,
    Refused,
    Rejection,
    SendRefusal,
    Superseded,
    TooLarge,
    TransientFailure,
    Unaccounted,
    Uncertain,
)
from .flow.holding import Holding
from .flow.missing import unblock
from .flow.parts import Handler
from .flow.reconciling import reconcile
from .flow.resolving import close_claim, lift_refusal, open_claims, read_claim, resolve, resolve_effect
from .flow.stored_claims import Step, StoredClaim
from .hooks import (
    ClaimLeft,
    DeliveryEnded,
    EffectDone,
    Event,
    Held,
    Hook,
    LineBroken,
    OutboxParked,
    OutboxSent,
    OutboxStaged,
    OutboxWaiting,
    Parked,
    RelayRetrying,
    Retrying,
    SettlementFailed,
    StoreCall,
    silent,
)
from .identity.delivery import Delivery, Property
from .identity.fields import Ignore, Include
from .identity.fingerprint import Fingerprint, Form
from .identity.keys import DeduplicationKey, KeyPart
from .identity.occurrence import Occurrence
from .identity.selectors import ApplicationProperty, BodyField, Header, SystemProperty
from .latest_state import LatestStateConsumer, State
from .outcome import Busy, Duplicate, Json, Outcome, Processed, Rejected, Stale
from .proof.cache import CompletedMarkers
from .proof.claims import StepState
from .proof.marker import Marker
from .proof.placement import EntityAsMarker, InboxMarker, Placement
from .proof.retention import RetentionWindow
from .store import (
    Body,
    ClaimStore,
    Create,
    Delete,
    Document,
    IndexedStore,
    Operation,
    OutboxStore,
    Place,
    Replace,
    Store,
    Upsert,
)
from .work.effects import CannotSay, Claims, Done, Effect, LookUp, NotPerformed, Perform
from .work.lines import AfterRejection, Line
from .work.origin import Origin, downstream_headers
from .work.outbox import Destination, DestinationKind, OutboxMessage, WhenRefused
from .work.outbox_documents import Outgoing, Unsent
from .work.unit_of_work import UnitOfWork
from .work.versions import Versions

_moved.register(__name__)

__all__ = [
    "AfterRejection",
    "AlreadyExists",
    "ApplicationProperty",
    "Blocked",
    "Body",
    "BodyField",
    "Busy",
    "CannotSay",
    "ClaimLeft",
    "ClaimStore",
    "Claims",
    "Clock",
    "CommitConflict",
    "CompletedMarkers",
    "Conflict",
    "Contended",
    "Create",
    "DeduplicationKey",
    "Delete",
    "Delivery",
    "DeliveryEnded",
    "Destination",
    "DestinationKind",
    "Document",
    "Done",
    "Doubtful",
    "Duplicate",
    "Effect",
    "EffectDone",
    "EntityAsMarker",
    "Event",
    "Failed",
    "Fingerprint",
    "FingerprintMismatch",
    "Form",
    "Handler",
    "Header",
    "Held",
    "Holding",
    "Hook",
    "IdempotentConsumer",
    "IdentityMismatch",
    "Ignore",
    "InboxMarker",
    "Include",
    "IndexedStore",
    "Json",
    "KeyPart",
    "LatestStateConsumer",
    "Line",
    "LineBroken",
    "LookUp",
    "Malformed",
    "Marker",
    "NoStableKey",
    "NotPerformed",
    "Occurrence",
    "Operation",
    "Origin",
    "OutboxMessage",
    "OutboxParked",
    "OutboxSent",
    "OutboxStaged",
    "OutboxStore",
    "OutboxWaiting",
    "Outcome",
    "Outgoing",
    "Parked",
    "Perform",
    "Place",
    "Placement",
    "PreconditionFailed",
    "Processed",
    "Property",
    "Reason",
    "Refused",
    "Rejected",
    "Rejection",
    "RelayRetrying",
    "Replace",
    "RetentionWindow",
    "Retrying",
    "SendRefusal",
    "SettlementFailed",
    "Stale",
    "State",
    "Step",
    "StepState",
    "Store",
    "StoreCall",
    "StoredClaim",
    "Superseded",
    "SystemClock",
    "SystemProperty",
    "TooLarge",
    "TransientFailure",
    "Unaccounted",
    "Uncertain",
    "UnitOfWork",
    "Unsent",
    "Upsert",
    "Versions",
    "WhenRefused",
    "close_claim",
    "downstream_headers",
    "lift_refusal",
    "open_claims",
    "read_claim",
    "reconcile",
    "resolve",
    "resolve_effect",
    "silent",
    "unblock",
]
